#!/bin/bash
# Measures backups beside restic, a move beside rsync, and --volume-disk beside the machine's own file system, on a PostgreSQL database.
# Needs root, 20 GB in $TMPDIR, stead, kubectl, restic, rsync, GNU time and Debian's postgresql. A SCALE of 135 gives 2 GB of tables.
# FILES is the number of small files.
set -eu
SCALE=${SCALE:-135} FILES=${FILES:-51200} WORK=$(mktemp -d) POSTGRES=$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -1)
export KUBECONFIG=$WORK/config RESTIC_PASSWORD=benchmark RESTIC_REPOSITORY=$WORK/of-restic RESTIC_CACHE_DIR=$WORK/cache
cd "$WORK"

on() { nsenter --net="$WORK/net-$1" "${@:2}"; }
k() { on a kubectl "$@"; }
timed() { sync; command time -f "$1: %e s, %M KiB" -o took "${@:2}" > said 2>&1 || cat said; cat took; }
ready() { until k exec db-0 -- pg_isready -q 2> /dev/null; do sleep 0.1; done; }
pgbench() { k exec db-0 -- pgbench "$@" 2>&1 | grep -o '^tps = [0-9]*' || true; }
stop() { k scale sts db --replicas 0 > /dev/null; k wait pod db-0 --for delete --timeout 5m > /dev/null; }
start() { k scale sts db --replicas 1 > /dev/null; ready; }
# The peak memory of the processes in which the server reads and writes repositories.
workers() {
  while [ -e measuring ]; do
    for pid in $(pgrep -P "$SERVER"); do grep -s VmHWM "/proc/$pid/status" || true; done; sleep 0.2
  done | sort -nk2 | tail -1
}
back_up() {
  SERVER=$(stead status --data-dir a | grep -oP 'pid \K\d+')
  touch measuring; workers &
  timed "$1, stead" stead backup --data-dir a --to "local:$WORK/of-stead"
  rm measuring; wait $!
  timed "$1, restic" restic backup a/nodes/node-0/volumes/pvc-*
}
measure() {
  for _ in 1 2 3; do echo "$1 pgbench: $(pgbench -c 4 -T 4)"; done
  stop; du -sh a/nodes/node-0/volumes/pvc-*; restic init -q
  back_up "$1 first backup"
  start; pgbench -t 1000 > /dev/null; stop
  back_up "$1 next backup"
  timed "restore, stead" stead restore "local:$WORK/of-stead" --data-dir restored; rm -r restored
  timed "restore, restic" sh -c 'restic restore latest --target restored && sync -f restored'
  start; pgbench -c 4 -T 900 > /dev/null &
  sleep 2; timed "$1 backup under pgbench" stead backup --data-dir a --to "local:$WORK/of-stead"; grep -o 'paused.*' said
  stop; wait $!
  restic -r of-stead check --read-data -q
  rm -r restored of-stead of-restic a/archives.json; start
}
small_files() {
  local small; small=$(echo a/nodes/node-0/volumes/pvc-*)/small
  mkdir "$small"; head -c "${FILES}K" /dev/urandom | split -b 1K -a 5 - "$small/"; restic init -q
  back_up "$FILES small files, first backup"
  back_up "$FILES small files, next backup"
  rm -r "$small" of-stead of-restic a/archives.json
}
clean_up() {
  set +e
  [ ! -e rsync.pid ] || kill "$(cat rsync.pid)"
  for machine in b a; do on $machine stead delete --yes --data-dir $machine > /dev/null; umount net-$machine; done
  rm -rf --one-file-system "$WORK"
}
trap clean_up EXIT

for machine in a b; do touch net-$machine; unshare --net=net-$machine ip link set lo up; done
on a ip link add eth0 type veth peer name eth0 netns "$WORK/net-b"
for end in a:1 b:2; do
  on ${end%:*} sh -c "ip address add 192.168.1.${end#*:}/24 dev eth0; ip link set eth0 up; ip route add default via 192.168.1.254"
done
on a stead up --data-dir a > /dev/null
k apply -f - > /dev/null <<END
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: $(id -u postgres)}
      containers:
      - name: db
        image: stead.local/demo:1
        # The official image stops with SIGINT, too.
        command: [sh, -c, '[ -e /data/pg ] || initdb; postgres -k /data -c max_wal_size=256MB & trap "kill -INT \$!" TERM; wait; wait']
        env: [{name: PATH, value: "$POSTGRES:/bin"}, {name: PGDATA, value: /data/pg}, {name: PGHOST, value: /data}]
        volumeMounts: [$(for part in usr bin lib lib64 etc/passwd; do
          echo -n "{name: ${part#*/}, mountPath: /$part, readOnly: true}, "; done){name: data, mountPath: /data}]
      volumes: [$(for part in usr bin lib lib64 etc/passwd; do echo -n "{name: ${part#*/}, hostPath: {path: /$part}}, "; done)]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 3Gi}}}}]
END
ready; small_files; pgbench -i -s "$SCALE"
measure "$(findmnt -no FSTYPE -T .)"
on a stead down --data-dir a > /dev/null; on a stead up --data-dir a --volume-disk "$((SCALE / 19 + 1))Gi" > /dev/null; ready
measure volume-disk

read -ra join < <(on a stead token create --print-join-command --data-dir a)
on b "${join[@]}" --node-name b --data-dir b --volume-disk "$((SCALE / 19 + 1))Gi" > /dev/null
k wait node b --for condition=Ready > /dev/null
printf 'pid file = %s/rsync.pid\n[all]\npath = %s\nread only = no\nuid = 0\ngid = 0\n' "$WORK" "$WORK" > rsync.conf
on b rsync --daemon --config rsync.conf < /dev/null
timed "first copy, rsync" nsenter --net=net-a sh -c 'rsync -a a/nodes/node-0/volumes/pvc-* rsync://192.168.1.2/all/copy && sync -f copy'
rm -r copy; sync
move() {
  local begun=$EPOCHREALTIME
  stead volume move data-db-0 --to "$2" --data-dir a > /dev/null 2>&1 &
  k wait pod db-0 --for jsonpath='{.metadata.deletionTimestamp}' --timeout 5m > /dev/null
  local stopping=$EPOCHREALTIME
  wait $!; ready
  awk "BEGIN {printf \"$1: first copy %.1f s, pod away %.1f s\n\", $stopping - $begun, $EPOCHREALTIME - $stopping}"
}
move "move of an idle database" b
pgbench -c 4 -T 900 > /dev/null &
move "move under pgbench" node-0
pgbench -c 4 -T 900 > /dev/null &
sleep 5; begun=$EPOCHREALTIME; k delete pod db-0 > /dev/null; ready
awk "BEGIN {printf \"restart under pgbench, without a move: pod away %.1f s\n\", $EPOCHREALTIME - $begun}"
