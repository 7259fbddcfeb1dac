apiVersion: batch/v1
kind: Job
metadata: {name: a, namespace: b}
spec:
  completionMode: Indexed
  completions: 9
  parallelism: 2
  backoffLimitPerIndex: 1
  maxFailedIndexes: 2
  activeDeadlineSeconds: 5
  successPolicy: {rules: [{succeededIndexes: "0-2,4-6", succeededCount: 2}]}
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: x}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: a, namespace: b}
spec:
  schedule: 1-30/5 3 * * 1
  startingDeadlineSeconds: 9
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: x}]}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: a, namespace: b, annotations: {stead.local/reserve-ordinals: "1,4-6", stead.local/progress-deadline-seconds: "60"}}
spec:
  replicas: 3
  ordinals: {start: 1}
  minReadySeconds: 1
  updateStrategy: {rollingUpdate: {partition: 1, maxUnavailable: 50%}}
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: x}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: a, namespace: b}
spec:
  replicas: 3
  strategy: {rollingUpdate: {maxSurge: 25%, maxUnavailable: 1}}
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: x}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: a, namespace: b}
spec:
  terminationGracePeriodSeconds: 3
  resources: {limits: {cpu: "4", memory: 4Gi}}
  containers:
  - name: c
    image: x
    ports: [{containerPort: 80}]
    resources: {limits: {cpu: "1.5", memory: "1e9", hugepages-2Mi: 4Mi}}
    livenessProbe: {tcpSocket: {port: 80}, periodSeconds: 1, failureThreshold: 2}
    lifecycle: {preStop: {sleep: {seconds: 1}}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: a, namespace: b}
spec: {limits: [{type: Container, min: {cpu: 1m}, max: {cpu: "2e1"}, maxLimitRequestRatio: {cpu: "2"}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: a, namespace: b}
spec:
  podSelector: {}
  ingress: [{ports: [{port: 1, endPort: 9}], from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: a
  namespace: b
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    nginx.ingress.kubernetes.io/proxy-read-timeout: "9"
    nginx.ingress.kubernetes.io/limit-rps: "5"
    nginx.ingress.kubernetes.io/limit-burst-multiplier: "5"
spec:
  rules:
  - http: {paths: [{path: "/(a{2}){1,3}", pathType: ImplementationSpecific, backend: {service: {name: s, port: {number: 80}}}}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: a, namespace: b}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}
  maxReplicas: 3
  behavior: {scaleUp: {stabilizationWindowSeconds: 1, policies: [{type: Percent, value: 5, periodSeconds: 9}]}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: a}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 5, limitResponse: {type: Queue, queuing: {queues: 8, handSize: 2, queueLengthLimit: 5}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: as.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: as, kind: A}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          count: {type: integer, multipleOf: 2, maximum: 8, default: 4}
          list:
            type: array
            maxItems: 5
            default: [aa]
            items: {type: string, maxLength: 9, pattern: "a{1,3}"}
            x-kubernetes-validations: [{rule: "self.all(x, self.all(z, x.contains(z))) && lists.range(3).size() > 0"}]
