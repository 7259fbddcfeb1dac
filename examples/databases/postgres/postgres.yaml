# PostgreSQL with one primary and two standbys. A commit waits for one standby.
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec:
  clusterIP: None
  # The members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: postgres}
  ports: [{name: postgres, port: 5432}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: postgres}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: postgres}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: postgres}
data:
  start.sh: |
    set -eu
    trap exit INT TERM
    # An empty member never makes a database unasked, because the others may only be down.
    until [ -e "$PGDATA" ]; do
      rm -rf "$PGDATA.new"
      if [ -e /tmp/first ]; then
        initdb --pgdata "$PGDATA.new" --username postgres --data-checksums --pwfile <(echo "$PASSWORD")
      elif pg_basebackup --pgdata "$PGDATA.new" --dbname "$PRIMARY" --checkpoint fast; then
        touch "$PGDATA.new/standby.signal"
      else
        sleep 2
        continue
      fi
      mv "$PGDATA.new" "$PGDATA"
    done
    exec postgres -c listen_addresses='*' -c hba_file=/scripts/pg_hba.conf -c wal_keep_size=2GB \
      -c synchronous_standby_names='ANY 1 (*)' -c primary_conninfo="$PRIMARY application_name=$HOSTNAME"
  promote.sh: |
    # For when the primary's volume is gone. Each commit is on one of the two standbys, so both have to answer.
    set -euo pipefail
    if psql "$PRIMARY" -c '' 2> /dev/null; then
      echo "there is a primary"
      exit
    fi
    position="select greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'"
    standbys=$(for n in 0 1 2; do
      if bytes=$(psql -h "postgres-$n.$DOMAIN" -Atc "$position"); then echo "$bytes postgres-$n"; fi
    done | sort -n)
    [ "$(wc -l <<< "$standbys")" = 2 ] || { echo "two standbys have to answer" >&2; exit 1; }
    psql -h "${standbys##* }.$DOMAIN" -Atc 'select pg_promote()'
  pg_hba.conf: |
    local all all trust
    host all all all scram-sha-256
    host replication postgres all scram-sha-256
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: postgres}}
  template:
    metadata:
      labels: {app: postgres}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: postgres}}}
      containers:
      - name: postgres
        image: postgres:15
        command: [bash, /scripts/start.sh]
        envFrom: [{secretRef: {name: postgres}}]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: postgres.$(NAMESPACE).svc.cluster.local}
        - {name: PGDATA, value: /var/lib/postgresql/data/pg}
        - {name: PGUSER, value: postgres}
        - {name: PGPASSWORD, value: $(PASSWORD)}
        - {name: PGCONNECT_TIMEOUT, value: "3"}
        - {name: PRIMARY, value: "host=postgres-0.$(DOMAIN),postgres-1.$(DOMAIN),postgres-2.$(DOMAIN) target_session_attrs=primary"}
        resources: {requests: {memory: 256Mi}}
        readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 3, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: postgres}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
