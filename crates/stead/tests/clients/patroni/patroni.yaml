# As Patroni's own example for Kubernetes has it: the leader is kept in an Endpoints object of the Service that clients use.
apiVersion: v1
kind: ServiceAccount
metadata: {name: patroni}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: patroni}
rules:
- apiGroups: [""]
  resources: [configmaps]
  verbs: [create, get, list, patch, update, watch, delete]
- apiGroups: [""]
  resources: [endpoints]
  verbs: [get, patch, update, create, list, watch, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, patch, update, watch]
- apiGroups: [""]
  resources: [services]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: patroni}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: patroni}
subjects: [{kind: ServiceAccount, name: patroni}]
---
apiVersion: v1
kind: Service
metadata: {name: pg, labels: {application: patroni, cluster-name: pg}}
spec: {ports: [{name: postgresql, port: 5432}]}
---
apiVersion: v1
kind: Service
metadata: {name: pg-members}
spec: {clusterIP: None, selector: {cluster-name: pg}, ports: [{name: postgresql, port: 5432}]}
---
apiVersion: v1
kind: Service
metadata: {name: pg-replicas}
spec: {selector: {cluster-name: pg, role: replica}, ports: [{name: postgresql, port: 5432}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yaml: |
    scope: pg
    kubernetes:
      use_endpoints: true
      labels: {application: patroni}
      scope_label: cluster-name
      role_label: role
      ports: [{name: postgresql, port: 5432}]
    restapi: {listen: '0.0.0.0:8008'}
    bootstrap:
      dcs:
        ttl: 20
        loop_wait: 1
        retry_timeout: 5
        primary_start_timeout: 0
        synchronous_mode: true
        postgresql:
          use_pg_rewind: true
          parameters: {max_connections: 30, shared_buffers: 16MB, jit: off}
      initdb: [{encoding: UTF8}, {locale: C.UTF-8}, data-checksums, no-sync]
    postgresql:
      listen: '0.0.0.0:5432'
      data_dir: /data/pg
      pgpass: /tmp/pgpass
      parameters: {unix_socket_directories: /tmp}
      pg_hba: [local all all trust, host all all 0.0.0.0/0 md5, host replication standby 0.0.0.0/0 md5]
      authentication:
        superuser: {username: postgres, password: secret}
        replication: {username: standby, password: secret}
        rewind: {username: rewind, password: secret}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pg
  labels: {application: patroni, cluster-name: pg}
  annotations:
    stead.local/update-policy: InPlaceIfPossible
    stead.local/leader-label: role in (master, primary)
    # patronictl exits with 0 also if the switchover fails.
    stead.local/switchover: patronictl -c /etc/patroni/own/patroni.yaml switchover pg --force | grep Successfully
spec:
  serviceName: pg-members
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {application: patroni, cluster-name: pg}}
  template:
    metadata: {labels: {application: patroni, cluster-name: pg}}
    spec:
      serviceAccountName: patroni
      # As process 1, Patroni 3.0.2 logs from a handler of SIGCHLD, and deadlocks if that interrupts another log call.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 10
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      containers:
      - name: postgresql
        image: test/patroni:1
        command: [sh, -c, 'umask 077; exec patroni /etc/patroni/own/patroni.yaml']
        env:
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: '$(PATRONI_KUBERNETES_POD_IP):5432'}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: '$(PATRONI_KUBERNETES_POD_IP):8008'}
        resources: {requests: {memory: 64Mi}}
        ports: [{containerPort: 8008}, {containerPort: 5432}]
        readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 1}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: settings, mountPath: /etc/patroni/own}
      volumes: [{name: settings, configMap: {name: patroni}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
# Writes numbers through the Service as long as it lives, and says which were accepted.
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: writer
    image: test/patroni:1
    env: [{name: PGPASSWORD, value: secret}, {name: PGCONNECT_TIMEOUT, value: '2'}]
    command:
    - bash
    - -c
    - |
      number=0
      while true; do
        number=$((number + 1))
        if timeout 5 psql -qAt -h pg -U postgres -c "insert into numbers values ($number)" >/dev/null 2>&1; then echo $number; fi
        sleep 0.1
      done
