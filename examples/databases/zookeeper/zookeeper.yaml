# A ZooKeeper ensemble of three.
apiVersion: v1
kind: Service
metadata: {name: zookeeper}
spec:
  clusterIP: None
  # The members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: zookeeper}
  ports: [{name: client, port: 2181}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: zookeeper}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: zookeeper}}
---
# The members ask for no password, so only pods of this namespace may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: zookeeper}
spec:
  podSelector: {matchLabels: {app: zookeeper}}
  ingress: [{from: [{podSelector: {}}]}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: zookeeper}
data:
  start.sh: |
    set -eu
    echo $((${HOSTNAME##*-} + 1)) > /data/myid
    cat > /tmp/zoo.cfg <<END
    dataDir=/data
    clientPort=2181
    tickTime=2000
    initLimit=10
    syncLimit=5
    autopurge.purgeInterval=12
    admin.enableServer=false
    quorumListenOnAllIPs=true
    server.1=zookeeper-0.$DOMAIN:2888:3888
    server.2=zookeeper-1.$DOMAIN:2888:3888
    server.3=zookeeper-2.$DOMAIN:2888:3888
    END
    exec zkServer.sh start-foreground /tmp/zoo.cfg
  ready.sh: |
    # Only a member of a quorum has a mode.
    exec 3<> /dev/tcp/127.0.0.1/2181 && echo srvr >&3 && grep Mode: <&3
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: zookeeper}
spec:
  serviceName: zookeeper
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: zookeeper}}
  template:
    metadata:
      labels: {app: zookeeper}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: zookeeper}}}
      containers:
      - name: zookeeper
        image: zookeeper:3.8
        command: [bash, /scripts/start.sh]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: zookeeper.$(NAMESPACE).svc.cluster.local}
        resources: {requests: {memory: 256Mi}}
        readinessProbe: {exec: {command: [bash, /scripts/ready.sh]}, periodSeconds: 3, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: zookeeper}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
