# A primary and its replicas. An init container fills each new replica from a sidecar of the pod before it.
apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
  prepare: |
    number=${HOSTNAME##*-}
    printf '%s\n' "server-id=$((100 + number))" log-bin=changes log-slave-updates > /etc/mysql/conf.d/own.cnf
    cd /var/lib/mysql
    [ "$number" != 0 ] && [ ! -e filled ] || exit 0
    rm -rf ./*
    ncat --recv-only "mysql-$((number - 1)).mysql" 4444 | mbstream -x
    mariabackup --no-defaults --prepare --target-dir="$PWD"
    cut -f 3 xtrabackup_binlog_info > position
    touch filled
  donate: |
    cd /var/lib/mysql
    until mysqladmin -h 127.0.0.1 status; do sleep 1; done
    if [ -e position ]; then
        mysql -h 127.0.0.1 -e "STOP SLAVE; SET GLOBAL gtid_slave_pos = '$(cat position)';
            CHANGE MASTER TO master_host = 'mysql-0.mysql', master_user = 'root', master_use_gtid = slave_pos; START SLAVE"
        rm position
    fi
    cd /tmp
    touch donating
    exec ncat -lk --send-only 4444 -c 'mariabackup --no-defaults --backup --stream=xbstream -H 127.0.0.1 -u root'
---
apiVersion: v1
kind: Service
metadata: {name: mysql}
spec: {clusterIP: None, selector: {app: mysql}}
---
apiVersion: v1
kind: Service
metadata: {name: mysql-read}
spec: {selector: {app: mysql}, ports: [{port: 3306}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mysql}
spec:
  replicas: 3
  serviceName: mysql
  selector: {matchLabels: {app: mysql}}
  template:
    metadata: {labels: {app: mysql}}
    spec:
      terminationGracePeriodSeconds: 10
      volumes: [{name: settings, emptyDir: {}}, {name: scripts, configMap: {name: scripts}}]
      initContainers:
        - name: prepare
          image: mysql:5.7
          command: [bash, -eo, pipefail, /scripts/prepare]
          volumeMounts: &mounts
            - {name: tables, mountPath: /var/lib/mysql, subPath: tables}
            - {name: settings, mountPath: /etc/mysql/conf.d}
            - {name: scripts, mountPath: /scripts}
      containers:
        - name: mysql
          image: mysql:5.7
          readinessProbe: {exec: {command: [mysqladmin, -h, 127.0.0.1, status]}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: *mounts
        - name: donor
          image: mysql:5.7
          command: [bash, -e, /scripts/donate]
          readinessProbe: {exec: {command: [test, -e, /tmp/donating]}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: *mounts
  volumeClaimTemplates:
    - metadata: {name: tables}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
