# Mistakes that the API accepts. Each `why:` line has an object, and words that `stead why` must say about it.
# `seen:` is a public report of that mistake. A model chose them; they are not a count of the most frequent ones.
---
# These work, and others refer to them.
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec: {containers: [{name: c, image: "box:1", command: [httpd, -f, -p, "8080"], ports: [{name: http, containerPort: 8080}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: script}
data: {run.sh: "#!/bin/sh", crlf.sh: "#!/bin/sh\r\n", perl.sh: "#!/bin/perl\n"}
---
# why: service/service-selector: no pod in namespace default has the labels app=wep
# seen: https://github.com/kubernetes/kubernetes/issues/47711
apiVersion: v1
kind: Service
metadata: {name: service-selector}
spec: {selector: {app: wep}, ports: [{port: 80, targetPort: 80}]}
---
# why: svc/targetport-number: targetPort 80, where its pods do not listen next: correct targetPort; they listen on: 8080
# seen: https://github.com/Unleash/helm-charts/issues/106
apiVersion: v1
kind: Service
metadata: {name: targetport-number}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 80}]}
---
# why: svc/targetport-name: have no port of that name next: use a number, or one of: http
# seen: https://github.com/kubernetes/kubernetes/issues/109627
apiVersion: v1
kind: Service
metadata: {name: targetport-name}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: web}]}
---
# why: svc/loopback-headless: has port 80, where its pods listen on loopback only
apiVersion: v1
kind: Service
metadata: {name: loopback-headless}
spec: {clusterIP: None, selector: {app: loopback}, ports: [{port: 80}]}
---
# why: svc/loopback: listen on loopback only
apiVersion: v1
kind: Service
metadata: {name: loopback}
spec: {selector: {app: loopback}, ports: [{port: 80, targetPort: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: loopback, labels: {app: loopback}}
spec: {containers: [{name: c, image: "box:1", command: [httpd, -f, -p, "127.0.0.1:80"]}]}
---
# why: svc/readiness-target: no pod is ready next: begin with pod readiness-target Pod default/readiness-target is not ready: Readiness probe failed
# seen: https://github.com/gitpod-io/gitpod/issues/4382
apiVersion: v1
kind: Service
metadata: {name: readiness-target}
spec: {selector: {app: readiness-target}, ports: [{port: 80, targetPort: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: readiness-target, labels: {app: readiness-target}}
spec: {containers: [{name: c, image: "box:1", command: [sleep, "999"], readinessProbe: {tcpSocket: {port: 81}}}]}
---
# why: sts/statefulset-servicename: has the serviceName nowhere, but there is no such Service
# seen: https://github.com/grafana/helm-charts/issues/3042
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: statefulset-servicename}
spec:
  serviceName: nowhere
  selector: {matchLabels: {app: statefulset-servicename}}
  template:
    metadata: {labels: {app: statefulset-servicename}}
    spec: {containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: ingress/ingress-service: leads to the Service wep, which does not exist
# seen: https://github.com/KusionStack/konfig/issues/92
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ingress-service}
spec: {defaultBackend: {service: {name: wep, port: {number: 80}}}}
---
# why: ingress/ingress-port: port 81 of the Service web, which has no such port next: use one of: 80
# seen: https://github.com/YOURLS/charts/issues/48
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ingress-port}
spec: {defaultBackend: {service: {name: web, port: {number: 81}}}}
---
# why: ingress/ingress-class: there is no IngressClass "traefik" next: set ingressClassName to one of: nginx
# seen: https://github.com/lukaszbudnik/keycloak-kubernetes/issues/14
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ingress-class}
spec: {ingressClassName: traefik, defaultBackend: {service: {name: web, port: {number: 80}}}}
---
# why: ingress/ingress-tls-secret: has no certificate: the Secret shop does not exist
# seen: https://github.com/MicrosoftDocs/azure-docs/issues/64792
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ingress-tls-secret}
spec: {tls: [{secretName: shop}], defaultBackend: {service: {name: web, port: {number: 80}}}}
---
# why: pod/storageclass-missing: waits for its volume: claim storageclass-missing names the StorageClass gp2, which does not exist
# seen: https://github.com/bcgov/TheOrgBook/issues/789
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: storageclass-missing}
spec: {storageClassName: gp2, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: storageclass-missing, labels: {app: storageclass-missing}}
spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: storageclass-missing}}], containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: pod/claim-missing: claim data does not exist
# seen: https://github.com/jupyterhub/helm-chart/issues/35
apiVersion: v1
kind: Pod
metadata: {name: claim-missing, labels: {app: claim-missing}}
spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: pvc/no-class: has no class, and no free PersistentVolume
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: no-class}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
# why: pvc/volume-missing: names the PersistentVolume disk, which does not exist
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: volume-missing}
spec: {volumeName: disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
# why: pvc/cloud: waits for the provisioner ebs.csi.aws.com
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: cloud}
provisioner: ebs.csi.aws.com
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: cloud}
spec: {storageClassName: cloud, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
# why: pod/liveness-kill: is killed by the liveness probe of container c: Liveness probe failed
# seen: https://github.com/treeverse/charts/issues/143
apiVersion: v1
kind: Pod
metadata: {name: liveness-kill, labels: {app: liveness-kill}}
spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: "box:1", command: [sleep, "999"], livenessProbe: {tcpSocket: {port: 81}, periodSeconds: 1}}]}
---
# why: pod/startup-kill: is killed by the startup probe of container c: Startup probe failed
apiVersion: v1
kind: Pod
metadata: {name: startup-kill, labels: {app: startup-kill}}
spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: "box:1", command: [sleep, "999"], startupProbe: {tcpSocket: {port: 81}, periodSeconds: 1}}]}
---
# why: deploy/executable-not-found: "slep": executable file not found in $PATH next: correct `command`
# seen: https://github.com/iGeeky/wolf/issues/2
apiVersion: apps/v1
kind: Deployment
metadata: {name: executable-not-found}
spec:
  selector: {matchLabels: {app: executable-not-found}}
  template:
    metadata: {labels: {app: executable-not-found}}
    spec: {containers: [{name: c, image: "box:1", command: [slep]}]}
---
# why: pod/one-word: make each word of `command` an item of its own
apiVersion: v1
kind: Pod
metadata: {name: one-word, labels: {app: one-word}}
spec: {containers: [{name: c, image: "box:1", command: [sleep 999]}]}
---
# why: pod/script-mode: defaultMode: 0755
apiVersion: v1
kind: Pod
metadata: {name: script-mode, labels: {app: script-mode}}
spec: {volumes: [{name: v, configMap: {name: script}}], containers: [{name: c, image: "box:1", command: [/s/run.sh], volumeMounts: [{name: v, mountPath: /s}]}]}
---
# why: pod/mount-hides-files: the volume at /bin hides the image's files
# seen: https://github.com/kubernetes/kubernetes/issues/44815
apiVersion: v1
kind: Pod
metadata: {name: mount-hides-files, labels: {app: mount-hides-files}}
spec: {volumes: [{name: v, configMap: {name: script}}], containers: [{name: c, image: "box:1", command: [/bin/sh], volumeMounts: [{name: v, mountPath: /bin}]}]}
---
# why: pod/exits-at-once: ends by itself with code 0
# seen: https://github.com/PacktPublishing/Cloud-Native-with-Kubernetes/issues/2
apiVersion: v1
kind: Pod
metadata: {name: exits-at-once, labels: {app: exits-at-once}}
spec: {containers: [{name: c, image: "box:1", command: [sh]}]}
---
# why: pod/init-fails: keeps crashing: container i exited with code 1 | wrong password next: correct what these lines report; the whole log: kubectl -n default logs init-fails -c i
apiVersion: v1
kind: Pod
metadata: {name: init-fails, labels: {app: init-fails}}
spec: {initContainers: [{name: i, image: "box:1", command: [sh, -c, "echo wrong password; exit 1"]}], containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: pod/memory-128m: to 128m, and m means thousandths of a byte next: write 128Mi
# seen: https://github.com/kubernetes/kubernetes/issues/79950
apiVersion: v1
kind: Pod
metadata: {name: memory-128m, labels: {app: memory-128m}}
spec: {containers: [{name: c, image: "box:1", command: [sleep, "999"], resources: {limits: {memory: 128m}}}]}
---
# why: pod/oom-killed: runs out of memory in container c next: raise its limit (now: 32Mi)
# seen: https://github.com/richstokes/k8s-folding-at-home/issues/9
apiVersion: v1
kind: Pod
metadata: {name: oom-killed, labels: {app: oom-killed}}
spec: {containers: [{name: c, image: "box:1", command: [dd, if=/dev/zero, of=/dev/null, bs=200M], resources: {limits: {memory: 32Mi}}}]}
---
# why: pod/requests-too-big: it requests 900 of cpu, and none has that much left
# seen: https://github.com/kubernetes/kubernetes/issues/86332
apiVersion: v1
kind: Pod
metadata: {name: requests-too-big, labels: {app: requests-too-big}}
spec: {containers: [{name: c, image: "box:1", resources: {requests: {cpu: 900}}}]}
---
# why: pod/node-selector: none has the labels disk=ssd
# seen: https://github.com/kelseyhightower/kubernetes-the-hard-way/issues/595
apiVersion: v1
kind: Pod
metadata: {name: node-selector, labels: {app: node-selector}}
spec: {nodeSelector: {disk: ssd}, containers: [{name: c, image: "box:1"}]}
---
# why: pod/anti-affinity: its anti-affinity needs more nodes
# seen: https://github.com/knix-microfunctions/knix/issues/41
apiVersion: v1
kind: Pod
metadata: {name: anti-affinity, labels: {app: anti-affinity}}
spec: {affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
  [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]}}, containers: [{name: c, image: "box:1"}]}
---
# why: pod/other-scheduler: waits for the scheduler volcano
apiVersion: v1
kind: Pod
metadata: {name: other-scheduler, labels: {app: other-scheduler}}
spec: {schedulerName: volcano, containers: [{name: c, image: "box:1"}]}
---
# why: pod/image-tag: load the image with `stead image load`
# seen: https://github.com/NileshGule/AKS-learning-series/issues/6
apiVersion: v1
kind: Pod
metadata: {name: image-tag, labels: {app: image-tag}}
spec: {containers: [{name: c, image: "box:9", imagePullPolicy: Never}]}
---
# why: pod/latest: a loaded image needs imagePullPolicy: IfNotPresent
apiVersion: v1
kind: Pod
metadata: {name: latest, labels: {app: latest}}
spec: {containers: [{name: c, image: "localhost:1/shop"}]}
---
# why: pod/pull-secret: its pull secret login does not exist
# seen: https://github.com/vmware-tanzu/sonobuoy/issues/1038
apiVersion: v1
kind: Pod
metadata: {name: pull-secret, labels: {app: pull-secret}}
spec: {imagePullSecrets: [{name: login}], containers: [{name: c, image: "localhost:1/shop:1"}]}
---
# why: pod/secret-key: secret "db" not found next: create what is missing in namespace default
# seen: https://github.com/sentry-kubernetes/charts/issues/1433
apiVersion: v1
kind: Pod
metadata: {name: secret-key, labels: {app: secret-key}}
spec: {containers: [{name: c, image: "box:1", env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: a}}}]}]}
---
# why: pod/configmap-missing: configmap "settings" not found next: create that in namespace default
# seen: https://github.com/sonatype/helm3-charts/issues/12
apiVersion: v1
kind: Pod
metadata: {name: configmap-missing, labels: {app: configmap-missing}}
spec: {volumes: [{name: v, configMap: {name: settings}}], containers: [{name: c, image: "box:1", volumeMounts: [{name: v, mountPath: /s}]}]}
---
# why: pod/run-as-non-root: set runAsUser to a number above 0
# seen: https://github.com/yonahd/kor/issues/588
apiVersion: v1
kind: Pod
metadata: {name: run-as-non-root, labels: {app: run-as-non-root}}
spec: {securityContext: {runAsNonRoot: true}, containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: deploy/serviceaccount-missing: serviceaccount "shop" not found next: create it, or correct serviceAccountName
# seen: https://github.com/heketi/heketi/issues/749
apiVersion: apps/v1
kind: Deployment
metadata: {name: serviceaccount-missing}
spec:
  selector: {matchLabels: {app: serviceaccount-missing}}
  template:
    metadata: {labels: {app: serviceaccount-missing}}
    spec: {serviceAccountName: shop, containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: namespace/restricted: next: set those fields in the template's securityContext
apiVersion: v1
kind: Namespace
metadata: {name: restricted, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: restricted, namespace: restricted}
spec:
  selector: {matchLabels: {app: restricted}}
  template:
    metadata: {labels: {app: restricted}}
    spec: {containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: ds/no-node: runs on no node (its nodeSelector: gpu=a)
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: no-node}
spec:
  selector: {matchLabels: {app: no-node}}
  template:
    metadata: {labels: {app: no-node}}
    spec: {nodeSelector: {gpu: a}, containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}
---
# why: rs/host-port: another pod has its hostPort
# seen: https://github.com/dell/csm/issues/1783
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: host-port}
spec:
  replicas: 2
  selector: {matchLabels: {app: host-port}}
  template:
    metadata: {labels: {app: host-port}}
    spec: {containers: [{name: c, image: "box:1", command: [sleep, "999"], ports: [{containerPort: 80, hostPort: 18954}]}]}
---
# why: job/job-deadline: was stopped after its activeDeadlineSeconds of 1
apiVersion: batch/v1
kind: Job
metadata: {name: job-deadline}
spec: {activeDeadlineSeconds: 1, template: {spec: {restartPolicy: Never, terminationGracePeriodSeconds: 1, containers: [{name: c, image: "box:1", command: [sleep, "999"]}]}}}
---
# why: job/job-fails: has failed: container c exited with code 1
apiVersion: batch/v1
kind: Job
metadata: {name: job-fails}
spec: {backoffLimit: 0, template: {spec: {restartPolicy: Never, terminationGracePeriodSeconds: 1, containers: [{name: c, image: "box:1", command: ["false"]}]}}}
---
# why: hpa/hpa-no-requests: give each container resources.requests
# seen: https://github.com/bentoml/Yatai/issues/187
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: hpa-no-requests}
spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: statefulset-servicename}}
---
# why: hpa/no-target: correct scaleTargetRef
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: no-target}
spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: shop}}
---
# why: setbackup/no-set: shop
apiVersion: stead.local/v1
kind: SetBackup
metadata: {name: no-set}
spec: {statefulSet: shop}
---
# why: volumesnapshot/no-claim: cannot be restored
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: no-claim}
spec: {source: {persistentVolumeClaimName: data}}
---
# why: pod/crlf: the script has CRLF line ends next: save the script with LF
apiVersion: v1
kind: Pod
metadata: {name: crlf}
spec:
  restartPolicy: Never
  volumes: [{name: v, configMap: {name: script, defaultMode: 493}}]
  containers: [{name: c, image: "box:1", command: [/s/crlf.sh], volumeMounts: [{name: v, mountPath: /s}]}]
---
# why: pod/perl: its interpreter /bin/perl is missing next: use an image that has
apiVersion: v1
kind: Pod
metadata: {name: perl}
spec:
  restartPolicy: Never
  volumes: [{name: v, configMap: {name: script, defaultMode: 493}}]
  containers: [{name: c, image: "box:1", command: [/s/perl.sh], volumeMounts: [{name: v, mountPath: /s}]}]
---
# why: svc/protocol: listen for TCP and not for UDP
apiVersion: v1
kind: Service
metadata: {name: protocol}
spec: {selector: {app: web}, ports: [{port: 8080, protocol: UDP}]}
---
# why: ingress/scheme: speaks plain HTTP, while the Ingress sends HTTPS
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: scheme, annotations: {nginx.ingress.kubernetes.io/backend-protocol: HTTPS}}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: no-disk}
provisioner: stead.local/directory
parameters: {disk: sdd}
---
# why: pvc/no-disk: needs the disk sdd, which no node has mounted
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: no-disk}
spec: {storageClassName: no-disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
