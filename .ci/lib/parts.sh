# shellcheck shell=bash
# For scripts that do several things at a time. They source this file:
#
#   begin NAME COMMAND…   starts a part in the background; its output goes to a log
#   finish NAME           waits for the part, and shows its output, if any, under its name; fails if the part has failed
#   follow COMMAND…       runs a command to its end, and shows its output meanwhile
#
# Whatever ends the script ends its parts, too. If one was still running, the containers that tests have left are removed.

logs=$(mktemp -d)
declare -A parts=()

step() { printf '\n== %s (after %d min)\n' "$*" $((SECONDS / 60)); }

# In a process group of its own, so that an interrupt reaches all that the command has started.
start() {
    local name=$1
    shift
    set -m
    env --default-signal=INT,QUIT "$@" </dev/null &
    set +m
    parts[$name]=$!
}

# Returns the exit code of a part.
ended() {
    local code=0
    wait "${parts[$1]}" || code=$?
    unset "parts[$1]"
    return "$code"
}

begin() { start "$@" >"$logs/$1" 2>&1; }

finish() {
    local code=0
    ended "$1" || code=$?
    if [ "$code" != 0 ]; then echo "exit code $code" >>"$logs/$1"; fi
    if [ -s "$logs/$1" ]; then
        step "$1"
        cat "$logs/$1"
    fi
    return "$code"
}

follow() {
    start "$*" "$@"
    ended "$*"
}

stop() {
    trap '' INT TERM
    local running pid name
    running=$(jobs -rp)
    if [ -n "$running" ]; then step "ended early"; fi
    for pid in $running; do kill -INT -- "-$pid" 2>/dev/null || true; done
    for pid in $running; do
        # Time for tests to remove what they have started.
        timeout 60 tail --pid="$pid" -f /dev/null || true
        kill -KILL -- "-$pid" 2>/dev/null || true
    done
    for name in "${!parts[@]}"; do
        if [ -e "$logs/$name" ]; then finish "$name" || true; fi
    done
    rm -r "$logs"
    # Tests that end in good order see to this themselves, in the background.
    if [ -n "$running" ]; then bash deploy/servers sweep; fi
}
trap stop EXIT
# Otherwise a script goes on if the command that it waits for ends in good order.
trap 'exit 130' INT
