apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: test.example.com}
spec:
  podInfoOnMount: true
  storageCapacity: true
  fsGroupPolicy: File
  tokenRequests: [{audience: vault}]
  volumeLifecycleModes: [Persistent, Ephemeral]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: test}
provisioner: test.example.com
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: {name: test, annotations: {snapshot.storage.kubernetes.io/is-default-class: "true"}}
driver: test.example.com
deletionPolicy: Delete
---
apiVersion: v1
kind: Secret
metadata: {name: stage, namespace: kube-system}
stringData: {key: sesame}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: driver}
spec:
  selector: {matchLabels: {app: driver}}
  template:
    metadata: {labels: {app: driver}}
    spec:
      containers:
      - name: driver
        image: test/csi:1
        command: [python3, /pool/driver.py]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        securityContext: {privileged: true}
        volumeMounts:
        - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
        - {name: pool, mountPath: /pool}
        - {name: dev, mountPath: /dev}
      volumes:
      - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
      - {name: pool, hostPath: {path: POOL}}
      - {name: dev, hostPath: {path: /dev}}
