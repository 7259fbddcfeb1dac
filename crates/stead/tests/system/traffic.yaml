apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: "stead.local/demo:1", args: [counter, --dir, /tmp]}]
---
apiVersion: v1
kind: Service
metadata: {name: beside}
spec:
  ports: [{name: web, port: 9000}, {name: echo, port: 9000, protocol: UDP}, {name: sql, port: 9001}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: beside, labels: {kubernetes.io/service-name: beside}}
addressType: IPv4
endpoints: [{addresses: [NODE]}]
ports: [{name: web, port: 9000}, {name: echo, port: 9000, protocol: UDP}, {name: sql, port: 9001}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: data}
spec:
  gatewayClassName: stead
  listeners:
  - {name: tcp, protocol: TCP, port: 7000}
  - {name: udp, protocol: UDP, port: 7000}
  - {name: ended, protocol: TLS, port: 5432, hostname: "*.example.com", tls: {mode: Terminate, certificateRefs: [{name: own}]}}
  - {name: passed, protocol: TLS, port: 5432, hostname: sql.test, tls: {mode: Passthrough}}
  - {name: weak, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: weak}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: tcp, annotations: {stead.local/ingress-pod: db-1}}
spec:
  parentRefs: [{name: data, sectionName: tcp}]
  rules: [{backendRefs: [{name: db, port: 8080}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: UDPRoute
metadata: {name: udp}
spec:
  parentRefs: [{name: data, sectionName: udp}]
  rules: [{backendRefs: [{name: beside, port: 9000}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: ended, annotations: {stead.local/ingress-pod: "*"}}
spec:
  parentRefs: [{name: data, sectionName: ended}]
  hostnames: ["*.example.com"]
  rules: [{backendRefs: [{name: db, port: 8080}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: passed}
spec:
  parentRefs: [{name: data, sectionName: passed}]
  hostnames: [sql.test]
  rules: [{backendRefs: [{name: beside, port: 9001}]}]
