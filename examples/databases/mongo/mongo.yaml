# A MongoDB replica set of three.
apiVersion: v1
kind: Service
metadata: {name: mongo}
spec:
  clusterIP: None
  # The members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: mongo}
  ports: [{name: mongodb, port: 27017}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: mongo}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: mongo}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: mongo}
data:
  start.sh: |
    set -eu
    # mongod refuses a key file that others can read.
    (umask 077; echo "$KEY" > /tmp/key)
    exec mongod --replSet main --keyFile /tmp/key --bind_ip_all --wiredTigerCacheSizeGB 0.5
  first.js: |
    // Until it has a user, mongod trusts connections from its own pod.
    rs.initiate({_id: "main", members: [0, 1, 2].map(n => ({_id: n, host: `mongo-${n}.${process.env.DOMAIN}`}))});
    while (!db.hello().isWritablePrimary) sleep(500);
    db.getSiblingDB("admin").createUser({user: "admin", pwd: process.env.PASSWORD, roles: ["root"]});
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mongo}
spec:
  serviceName: mongo
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: mongo}}
  template:
    metadata:
      labels: {app: mongo}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: mongo}}}
      containers:
      - name: mongo
        image: mongo:8
        command: [bash, /scripts/start.sh]
        envFrom: [{secretRef: {name: mongo}}]
        env:
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DOMAIN, value: mongo.$(NAMESPACE).svc.cluster.local}
        - {name: URL, value: "mongodb://admin:$(PASSWORD)@mongo-0.$(DOMAIN),mongo-1.$(DOMAIN),mongo-2.$(DOMAIN)/shop?authSource=admin"}
        - {name: HOME, value: /tmp}
        resources: {requests: {memory: 1Gi}}
        # mongosh takes a second of processor time, so it runs only until the member has all data.
        startupProbe:
          exec: {command: [mongosh, --quiet, --eval, "const state = db.hello(); quit(state.isWritablePrimary || state.secondary ? 0 : 1)"]}
          periodSeconds: 15
          timeoutSeconds: 60
          failureThreshold: 6000
        readinessProbe: {tcpSocket: {port: 27017}}
        volumeMounts: [{name: data, mountPath: /data/db}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: mongo}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
