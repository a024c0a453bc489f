# Sends a message through the URL in the argument, receives it, and acknowledges it.
set -eu

service='helm-test'
export MESSAGE_HUB_URL="$1"

# A hub without authentication may have no key, and needs no token.
if token=$(make_token $service services:register,messages:send,messages:receive); then
    export MESSAGE_HUB_TOKEN="$token"
fi

message_id() {
    sed -n 's/^{"id":"\([^"]*\)".*/\1/p'
}

# Right after an install, DNS may still have an old answer for the Service.
deadline=$(($(date +%s) + 60))
until answer=$(message-hub services register $service --mode pull 2>&1); do
    if [ "$(date +%s)" -ge $deadline ]; then
        echo "$answer"
        exit 1
    fi
    sleep 2
done
trap 'message-hub services deregister $service' EXIT

accepted=$(message-hub messages send --sender $service --target $service --type helm.test --content '"hello"' --output jsonl)
sent=$(echo "$accepted" | message_id)
echo "Sent $sent through $MESSAGE_HUB_URL"

# A test that failed may have left its message, which then comes first.
while :; do
    received=$(message-hub messages receive $service --wait 20s --output jsonl | message_id)
    if [ -z "$received" ]; then
        echo "The message did not arrive. 'message-hub messages get $sent' says why."
        exit 1
    fi

    message-hub messages ack "$received" >/dev/null
    if [ "$received" = "$sent" ]; then break; fi
done
echo "Received and acknowledged $received"
