# PostgreSQL: the first pod writes, the others are copies that follow it. Each new one clones the pod before it.
apiVersion: v1
kind: Service
metadata:
  name: pg
spec:
  clusterIP: None
  selector:
    app: pg
  ports:
  - name: postgres
    port: 5432
---
apiVersion: v1
kind: Secret
metadata:
  name: pg
stringData:
  password: change-me
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pg
data:
  prepare.sh: |
    set -e
    if [ -d "$PGDATA" ]; then echo "the volume has its data"; exit; fi
    # What a stopped attempt left.
    rm -rf /data/new
    ordinal=${HOSTNAME##*-}
    if [ "$ordinal" = 0 ]; then
      echo "$PGPASSWORD" > /tmp/password
      initdb --pgdata=/data/new --encoding=UTF8 --locale=C --auth-host=scram-sha-256 --pwfile=/tmp/password --auth-local=trust > /dev/null
      echo "host all,replication all all scram-sha-256" >> /data/new/pg_hba.conf
      echo "made a new database"
    else
      before=${HOSTNAME%-*}-$((ordinal - 1))
      pg_basebackup --host=$before.pg --pgdata=/data/new --checkpoint=fast
      touch /data/new/standby.signal
      echo "cloned $before"
    fi
    mv /data/new "$PGDATA"
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pg
spec:
  serviceName: pg
  replicas: 3
  selector:
    matchLabels:
      app: pg
  template:
    metadata:
      labels:
        app: pg
    spec:
      terminationGracePeriodSeconds: 30
      # The image's user postgres.
      securityContext:
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        # PostgreSQL refuses data that its group may write, so only a new volume gets its owners.
        fsGroupChangePolicy: OnRootMismatch
      initContainers:
      - name: prepare
        image: postgres:15
        command: ["sh", "/scripts/prepare.sh"]
        env: &env
        - name: PGDATA
          value: /data/pg
        - name: PGUSER
          value: postgres
        - name: PGPASSWORD
          valueFrom:
            secretKeyRef:
              name: pg
              key: password
        volumeMounts:
        - name: data
          mountPath: /data
        - name: scripts
          mountPath: /scripts
      containers:
      - name: postgres
        image: postgres:15
        # The first pod has no standby.signal, so it ignores whom to follow.
        command: ["postgres", "-c", "listen_addresses=*", "-c", "primary_conninfo=host=pg-0.pg", "-c", "wal_keep_size=64MB"]
        env: *env
        ports:
        - name: postgres
          containerPort: 5432
        readinessProbe:
          exec:
            command: ["pg_isready"]
          periodSeconds: 2
        volumeMounts:
        - name: data
          mountPath: /data
      volumes:
      - name: scripts
        configMap:
          name: pg
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: ["ReadWriteOnce"]
      resources:
        requests:
          storage: 1Gi
