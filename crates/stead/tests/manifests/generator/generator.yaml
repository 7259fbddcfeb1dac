# A set whose claims find volumes of the default class, with a named port for SRV records and a node port.
apiVersion: v1
kind: PersistentVolume
metadata: {name: log-small}
spec: {storageClassName: standard, accessModes: [ReadWriteOnce], capacity: {storage: 8Mi}, hostPath: {path: /tmp/example/small}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: log-large}
spec: {storageClassName: standard, accessModes: [ReadWriteOnce], capacity: {storage: 32Mi}, hostPath: {path: /tmp/example/large}}
---
apiVersion: v1
kind: Service
metadata: {name: random-generator}
spec: {clusterIP: None, selector: {app: generator}, ports: [{name: http, port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: random-generator-np}
spec: {type: NodePort, selector: {app: generator}, ports: [{port: 80, targetPort: numbers}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: rg}
spec:
  replicas: 2
  serviceName: random-generator
  selector: {matchLabels: {app: generator}}
  template:
    metadata: {labels: {app: generator}}
    spec:
      containers:
        - name: generator
          image: k8spatterns/random-generator:1.0
          env: [{name: LOG_FILE, value: /opt/logs/random.log}]
          ports: [{name: numbers, containerPort: 8080}]
          readinessProbe: {tcpSocket: {port: numbers}, periodSeconds: 1}
          volumeMounts: [{name: log, mountPath: /opt/logs}]
  volumeClaimTemplates:
    - metadata: {name: log}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Mi}}}
