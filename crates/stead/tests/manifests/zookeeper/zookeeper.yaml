# An ensemble of three that runs without root, pulls its image at each start, and can spare one member.
apiVersion: v1
kind: Service
metadata: {name: ensemble}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: zk}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: quorum}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: zk}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: zk}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  serviceName: ensemble
  selector: {matchLabels: {app: zk}}
  template:
    metadata: {labels: {app: zk}}
    spec:
      securityContext: {runAsUser: 2181, fsGroup: 2181}
      containers:
        - name: member
          image: registry.k8s.io/kubernetes-zookeeper:1.0-3.4.10
          imagePullPolicy: Always
          command: [start-zookeeper, --servers=3, --heap=128M, --tick_time=1000, --init_limit=30, --sync_limit=15]
          args:
            - --data_dir=/var/lib/zookeeper/data
            - --data_log_dir=/var/lib/zookeeper/log
            - --client_port=2181
            - --server_port=2182
            - --election_port=2183
          # The delay leaves the test time to see that the budget refuses a second eviction.
          readinessProbe: {exec: {command: [zookeeper-ready, "2181"]}, initialDelaySeconds: 5, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: [{name: state, mountPath: /var/lib/zookeeper}]
  volumeClaimTemplates:
    - metadata: {name: state}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}
