# A client of the hub that logs the outcome of each call.
# It sends and registers until /data/stop exists, and receives until its pod ends.

# Calls the hub until told to stop: repeat EVENT COMMAND. The command's last argument is the number of the call.
repeat() {
    event=$1
    shift

    number=0
    until [ -e /data/stop ]; do
        number=$((number + 1))
        answer=$(message-hub "$@" "$number" --timeout 5s 2>&1)
        status=$?
        if [ $status = 0 ]; then echo "$event $number"; fi

        # The command line repeats a write after a 503 or a lost answer. Another client would have failed.
        if [ $status != 0 ] || echo "$answer" | grep -q 'trying again'; then
            echo "failed $(date +%T) $1 $2: $(echo "$answer" | tr '\n' ' ')"
        fi
        sleep 0.5
    done
    echo "stopped $event"
}

repeat accepted messages send --target ledger --type entry --content &
# A new tag makes each registration a write, which needs the majority.
repeat registered services register ledger --mode pull --tag &

while sleep 1; do
    message-hub messages receive ledger --max 100 --lease 10s --output jsonl 2>/dev/null |
        sed -n 's/^{"id":"\([^"]*\)".*"content":\([0-9]*\).*/\1 \2/p' |
        while read -r id number; do
            echo "received $number"
            message-hub messages ack "$id" >/dev/null 2>&1
        done
done
