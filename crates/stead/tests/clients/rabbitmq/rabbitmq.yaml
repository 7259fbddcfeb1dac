# As RabbitMQ's own example for Kubernetes has it: peers are found through the Endpoints of the headless Service.
apiVersion: v1
kind: ServiceAccount
metadata: {name: rabbitmq}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: rabbitmq}
rules:
- {apiGroups: [""], resources: [endpoints], verbs: [get]}
- {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: rabbitmq}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: rabbitmq}
subjects: [{kind: ServiceAccount, name: rabbitmq}]
---
apiVersion: v1
kind: Service
metadata: {name: rabbitmq}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: rabbitmq}
  ports: [{name: amqp, port: 5672}, {name: epmd, port: 4369}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: rabbitmq}
data:
  enabled_plugins: "[rabbitmq_peer_discovery_k8s]."
  rabbitmq.conf: |
    cluster_formation.peer_discovery_backend = k8s
    cluster_formation.k8s.host = kubernetes.default.svc.cluster.local
    cluster_formation.k8s.address_type = hostname
    cluster_formation.k8s.service_name = rabbitmq
    cluster_formation.k8s.hostname_suffix = .rabbitmq.default.svc.cluster.local
    cluster_formation.node_cleanup.only_log_warning = true
    cluster_partition_handling = pause_minority
    vm_memory_high_watermark.absolute = 256MB
    disk_free_limit.absolute = 1MB
    loopback_users = none
    log.console = true
    log.console.level = info
    log.file = false
---
apiVersion: v1
kind: Secret
metadata: {name: rabbitmq}
stringData: {cookie: a-cookie-that-only-these-tests-share}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: rabbitmq}
spec:
  serviceName: rabbitmq
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: rabbitmq}}
  template:
    metadata: {labels: {app: rabbitmq}}
    spec:
      serviceAccountName: rabbitmq
      terminationGracePeriodSeconds: 20
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      initContainers:
      - name: cookie
        image: test/rabbitmq:1
        command: [sh, -c, 'mkdir -p /data/home; cd /data/home; rm -f .erlang.cookie; cp /secret/cookie .erlang.cookie; chmod 400 .erlang.cookie']
        volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /secret}]
      containers:
      - name: rabbitmq
        image: test/rabbitmq:1
        command: [sh, -c, 'exec /usr/lib/rabbitmq/bin/rabbitmq-server']
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: RABBITMQ_NODENAME, value: rabbit@$(POD).rabbitmq.default.svc.cluster.local}
        - {name: RABBITMQ_USE_LONGNAME, value: 'true'}
        - {name: K8S_SERVICE_NAME, value: rabbitmq}
        - {name: K8S_HOSTNAME_SUFFIX, value: .rabbitmq.default.svc.cluster.local}
        - {name: HOME, value: /data/home}
        - {name: RABBITMQ_MNESIA_BASE, value: /data/mnesia}
        - {name: RABBITMQ_CONFIG_FILE, value: /settings/rabbitmq.conf}
        - {name: RABBITMQ_ENABLED_PLUGINS_FILE, value: /settings/enabled_plugins}
        - {name: RABBITMQ_LOG_BASE, value: /data/log}
        - {name: RABBITMQ_PID_FILE, value: /tmp/rabbitmq.pid}
        - {name: ERL_FLAGS, value: '+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none'}
        ports: [{containerPort: 5672}]
        readinessProbe: {tcpSocket: {port: 5672}, periodSeconds: 1}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: settings, mountPath: /settings}
      volumes:
      - {name: settings, configMap: {name: rabbitmq}}
      - {name: secret, secret: {secretName: rabbitmq}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
