# The first pod waits until its backup is restored. The others do not wait: they join it.
case $POD_NAME in *-0) ;; *) exit ;; esac
trap 'exit 1' TERM

# If the second pod is ready, there is a cluster: this pod has lost its volume since the restore, and joins again.
until [ -e /data/restored ] || message-hub health --timeout 2s >/dev/null 2>&1; do
    sleep 1
done
