# Three Kafka brokers, each also a controller. A topic has three replicas, and a write waits for two.
apiVersion: v1
kind: Service
metadata: {name: kafka}
spec:
  clusterIP: None
  # The members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: kafka}
  ports: [{name: kafka, port: 9092}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: kafka}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: kafka}}
---
# The members ask for no password, so only pods of this namespace may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: kafka}
spec:
  podSelector: {matchLabels: {app: kafka}}
  ingress: [{from: [{podSelector: {}}]}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kafka}
data:
  start.sh: |
    set -eu
    cat > /tmp/server.properties <<END
    process.roles=broker,controller
    node.id=${HOSTNAME##*-}
    controller.quorum.voters=0@kafka-0.$DOMAIN:9093,1@kafka-1.$DOMAIN:9093,2@kafka-2.$DOMAIN:9093
    controller.listener.names=CONTROLLER
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093
    advertised.listeners=PLAINTEXT://$HOSTNAME.$DOMAIN:9092,CONTROLLER://$HOSTNAME.$DOMAIN:9093
    log.dirs=/var/lib/kafka/data/log
    default.replication.factor=3
    min.insync.replicas=2
    auto.create.topics.enable=false
    END
    /opt/kafka/bin/kafka-storage.sh format --ignore-formatted --cluster-id "$CLUSTER_ID" --config /tmp/server.properties
    KAFKA_HEAP_OPTS=-Xmx1g exec /opt/kafka/bin/kafka-server-start.sh /tmp/server.properties
  in-sync.sh: |
    # Fails while a partition lacks a replica.
    set -eu
    : <> /dev/tcp/127.0.0.1/9092
    lacking=$(/opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --describe --under-replicated-partitions)
    [ -z "$lacking" ]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kafka}
spec:
  serviceName: kafka
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: kafka}}
  template:
    metadata:
      labels: {app: kafka}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: kafka}}}
      containers:
      - name: kafka
        image: apache/kafka:4.1.1
        command: [bash, /scripts/start.sh]
        envFrom: [{secretRef: {name: kafka}}]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: kafka.$(NAMESPACE).svc.cluster.local}
        resources: {requests: {memory: 1Gi}}
        # A rollout goes on only when this broker has caught up.
        startupProbe: {exec: {command: [bash, /scripts/in-sync.sh]}, periodSeconds: 10, timeoutSeconds: 90, failureThreshold: 9000}
        readinessProbe: {tcpSocket: {port: 9092}}
        volumeMounts: [{name: data, mountPath: /var/lib/kafka/data}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: kafka}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
