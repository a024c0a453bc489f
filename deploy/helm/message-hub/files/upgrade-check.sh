# Fails if an upgrade or a rollback would harm the running cluster. The environment has the nodes' new settings.
# The arguments are the hosts of all pods that there will be, lowest number first. NEXT_POD is the host after the last.
set -eu

replicas=$#

is_rollback() {
    [ "${HOOK:-}" = pre-rollback ]
}

refuse() {
    printf 'Refused: '
    printf '%s\n' "$@"

    if is_rollback; then
        echo "Helm takes no upgrade while this rollback is pending. To end it, roll back to the revision that 'helm history' lists as deployed."
    fi
    exit 1
}

# Prints the URL of a ready pod, or fails with the reason. The pods still run with the old values, so they may use either scheme.
ready_url() {
    if [ -e /tls/ca.crt ] && message-hub health --timeout 5s --url "https://$1:8200" >/dev/null 2>&1; then
        echo "https://$1:8200"
    elif reason=$(message-hub health --timeout 5s --url "http://$1:8200" 2>&1); then
        echo "http://$1:8200"
    else
        echo "$reason"
        return 1
    fi
}

# Kubernetes replaces the pods from the highest number down, and waits for each. So only those below a ready pod are
# still unready when it stops that one: they are `ignored`.
find_ready_pods() {
    urls='' peers='' unready=0 ignored=0
    for pod; do
        if answer=$(ready_url "$pod"); then
            echo "${pod%%.*} is ready"
            urls="$urls $answer"
            peers="${peers:+$peers,}$pod:8300"
            ignored=$unready
        else
            echo "${pod%%.*} is not ready: $answer"
            unready=$((unready + 1))
        fi
    done
}

check_majority() {
    left=$((replicas - ignored - 1))
    if [ "$ignored" -gt 0 ] && [ "$left" -le $((replicas / 2)) ]; then
        refuse "a rollout would leave $left of $replicas nodes, which is no majority." \
            "Repair the pods that are not ready, or set upgradeCheck=false and accept an outage."
    fi
}

check_settings() {
    if problems=$(message-hub config check 2>&1); then return; fi

    # A file that is missing here may come with this upgrade, or be injected into the nodes' pods.
    if echo "$problems" | grep -qv -e '^error HUB-' -e '^warning' -e '^  cure:' -e 'No such file'; then
        refuse "a node would not start with these settings." "$problems"
    fi
    printf '%s\n' "Logins and CLUSTER_KEY are not checked, because a file is missing here:" "$problems"
}

# Sets `members`, if a pod lists them. One pod that accepts the key is enough: this upgrade may correct the key of the others.
check_secret_key() {
    members='' rejected=''
    token=$(make_token upgrade-check cluster:admin 2>/dev/null) || token=''

    for url in $urls; do
        if answer=$(MESSAGE_HUB_TOKEN=$token message-hub cluster members --timeout 5s --url "$url" --output jsonl 2>&1); then
            members=$answer
            return
        fi
        case $answer in *'signature does not fit'*) rejected=yes ;; esac
    done

    if [ -n "$rejected" ]; then
        refuse "the running nodes do not accept this SECRET_KEY." "To change the key, first give it to them as OTHER_SECRET_KEY."
    fi
}

# Only a definite refusal counts. A server that does not answer this pod may still answer the nodes.
check_logins() {
    findings=$(MESSAGE_HUB_RAFT__JOIN=$peers message-hub doctor --output jsonl 2>/dev/null) || true

    # No key at all, or a login that PostgreSQL or RabbitMQ refuses.
    if refusals=$(echo "$findings" | grep -e '"HUB-2002"' -e '"HUB-2017"' -e '"HUB-2024"'); then
        refuse "a node would not start with this Secret." "$refusals"
    fi

    if echo "$findings" | grep -q '"HUB-2008"' && ! echo "$findings" | grep '"part":"peer"' | grep -q '"status":"ok"'; then
        refuse "the running nodes do not accept this CLUSTER_KEY." "To change the key, first give it to them as OTHER_CLUSTER_KEY."
    fi
}

refuse_to_stop() {
    refuse "replicas=$replicas would stop $1, which is still a member of the cluster." \
        "First remove its node with 'message-hub cluster remove ID'."
}

check_no_member_stops() {
    # Without a list, readiness tells: a removed node is never ready.
    if [ -z "$members" ] && ready_url "$NEXT_POD" >/dev/null; then
        refuse_to_stop "${NEXT_POD%%.*}"
    fi

    for pod in $(echo "$members" | sed -n "s/.*\"raft_addr\":\"\([^\".]*\)\.${NEXT_POD#*.}:.*/\1/p" | sort -r); do
        if [ "${pod##*-}" -ge "$replicas" ]; then refuse_to_stop "$pod"; fi
    done
}

if [ -n "${KEY_TO_BE_REPLACED:-}" ]; then
    refuse "this would replace SECRET_KEY, because the chart was rendered without access to the cluster." \
        "Copy the hub's Secret, and set secret.existing to the name of the copy."
fi

unset MESSAGE_HUB_CA_FILE
if [ -e /tls/ca.crt ]; then export MESSAGE_HUB_CA_FILE=/tls/ca.crt; fi

find_ready_pods "$@"
ready=$((replicas - unready))

if [ -n "${RECOVER:-}" ]; then
    if [ "$ready" -gt $((replicas / 2)) ]; then
        refuse "recover would stop all nodes, but $ready of $replicas are ready, which is a majority."
    fi
    exit
fi

check_secret_key
check_no_member_stops

if [ "$ready" -eq 0 ]; then
    echo "Found no ready pod. The upgrade goes ahead, because it may be the repair."
    exit
fi

check_settings
check_logins

# Helm's automatic rollback of a refused upgrade restarts no pod, and must pass while pods are unready.
if ! is_rollback; then check_majority; fi
