# Redis with one master and two replicas. A Sentinel beside each of them chooses the master.
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  clusterIP: None
  # The members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: redis}
  ports: [{name: redis, port: 6379}, {name: sentinel, port: 26379}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: redis}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: redis}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: redis}
data:
  master.sh: |
    # Prints the master that a Sentinel knows.
    for n in 0 1 2; do
      timeout 3 redis-cli -h "redis-$n.$DOMAIN" -p 26379 sentinel get-master-addr-by-name main 2> /dev/null | grep -F "$DOMAIN" && break
    done
  redis.sh: |
    set -eu
    trap exit TERM
    own=$HOSTNAME.$DOMAIN
    # An empty master would empty its replicas, so an empty member waits until another one leads.
    until [ -e /data/redis.conf ]; do
      if [ -e /tmp/first ]; then
        echo "$own" > /data/first-master
        touch /data/redis.conf
      elif master=$(bash /scripts/master.sh) && [ "$master" != "$own" ]; then
        echo "$master" > /data/first-master
        echo "replicaof $master 6379" > /data/new.conf
        mv /data/new.conf /data/redis.conf
      else
        sleep 2
      fi
    done
    # The Sentinels write the member's role into this file.
    exec redis-server /data/redis.conf --dir /data --appendonly yes --appendfsync always --min-replicas-to-write 1 \
      --replica-announce-ip "$own" --requirepass "$PASSWORD" --masterauth "$PASSWORD"
  sentinel.sh: |
    set -eu
    trap exit TERM
    until [ -e /data/redis.conf ]; do sleep 1; done
    if [ ! -e /data/sentinel.conf ]; then
      # With a new id, a replaced member would count twice in elections.
      cat > /data/new-sentinel.conf <<END
    requirepass "$PASSWORD"
    sentinel myid $(sha1sum <<< "$HOSTNAME" | cut -c 1-40)
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip $HOSTNAME.$DOMAIN
    sentinel monitor main $(cat /data/first-master) 6379 2
    sentinel auth-pass main "$PASSWORD"
    sentinel down-after-milliseconds main 15000
    sentinel failover-timeout main 30000
    END
      mv /data/new-sentinel.conf /data/sentinel.conf
    fi
    exec redis-server /data/sentinel.conf --sentinel
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: redis}}
  template:
    metadata:
      labels: {app: redis}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: redis}}}
      containers:
      - name: redis
        image: redis:7.2
        command: [bash, /scripts/redis.sh]
        envFrom: [{secretRef: {name: redis}}]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: redis.$(NAMESPACE).svc.cluster.local}
        - {name: REDISCLI_AUTH, value: $(PASSWORD)}
        resources: {requests: {memory: 128Mi}}
        readinessProbe:
          exec: {command: [sh, -c, "redis-cli info replication | grep -e role:master -e master_link_status:up"]}
          periodSeconds: 3
          timeoutSeconds: 5
        volumeMounts: [{name: data, mountPath: /data}, {name: scripts, mountPath: /scripts}]
      - name: sentinel
        image: redis:7.2
        command: [bash, /scripts/sentinel.sh]
        envFrom: [{secretRef: {name: redis}}]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: redis.$(NAMESPACE).svc.cluster.local}
        resources: {requests: {memory: 32Mi}}
        readinessProbe: {tcpSocket: {port: 26379}, periodSeconds: 3}
        volumeMounts: [{name: data, mountPath: /data}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: redis}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
