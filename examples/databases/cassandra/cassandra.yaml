# A Cassandra ring of three. With three replicas, each member has all data.
apiVersion: v1
kind: Service
metadata: {name: cassandra}
spec:
  clusterIP: None
  # The members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: cassandra}
  ports: [{name: cql, port: 9042}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: cassandra}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: cassandra}}
---
# The members ask for no password, so only pods of this namespace may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: cassandra}
spec:
  podSelector: {matchLabels: {app: cassandra}}
  ingress: [{from: [{podSelector: {}}]}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: cassandra}
data:
  start.sh: |
    set -eu
    trap exit TERM
    data=/var/lib/cassandra
    tokens=(-9223372036854775807 -3074457345618258603 3074457345618258602)
    # An empty member that simply joined would answer queries without its data.
    until [ -e $data/joins-as ]; do
      if [ -e /tmp/first ]; then echo founder > $data/joins-as
      elif [ -e /tmp/replace ]; then echo replacement > $data/joins-as
      else sleep 1
      fi
    done
    seeds=$(printf "cassandra-%s.$DOMAIN\n" 0 1 2)
    export JVM_EXTRA_OPTS=-Dcassandra.config=file:///tmp/cassandra.yaml
    if grep -q replacement $data/joins-as; then
      # A seed fetches no data. The address is that of the lost member, because it is stable.
      seeds=$(grep -v "^$HOSTNAME" <<< "$seeds")
      JVM_EXTRA_OPTS+=" -Dcassandra.replace_address_first_boot=$POD_IP"
    fi
    cat > /tmp/cassandra.yaml <<END
    cluster_name: $DOMAIN
    partitioner: org.apache.cassandra.dht.Murmur3Partitioner
    endpoint_snitch: SimpleSnitch
    num_tokens: 1
    initial_token: "${tokens[${HOSTNAME##*-}]}"
    seed_provider:
    - class_name: org.apache.cassandra.locator.SimpleSeedProvider
      parameters: [{seeds: "$(paste -sd, <<< "$seeds")"}]
    listen_address: $POD_IP
    rpc_address: 0.0.0.0
    broadcast_rpc_address: $POD_IP
    commitlog_sync: batch
    commitlog_directory: $data/commitlog
    data_file_directories: [$data/data]
    hints_directory: $data/hints
    saved_caches_directory: $data/saved_caches
    END
    exec cassandra -f
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cassandra}
spec:
  serviceName: cassandra
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: cassandra}}
  template:
    metadata:
      labels: {app: cassandra}
      annotations: {stead.local/stable-address: "true"}
    spec:
      terminationGracePeriodSeconds: 120
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: cassandra}}}
      containers:
      - name: cassandra
        image: cassandra:5.0
        command: [bash, /scripts/start.sh]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: cassandra.$(NAMESPACE).svc.cluster.local}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: MAX_HEAP_SIZE, value: 1G}
        - {name: HOME, value: /tmp}
        resources: {requests: {memory: 1536Mi}}
        readinessProbe: {tcpSocket: {port: 9042}, periodSeconds: 3}
        volumeMounts: [{name: data, mountPath: /var/lib/cassandra}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: cassandra}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
