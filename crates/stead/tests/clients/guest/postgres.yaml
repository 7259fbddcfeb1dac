# PostgreSQL from the machine's own files, because an emulated processor takes minutes to unpack an image of it.
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, publishNotReadyAddresses: true, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 120
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      containers:
      - name: postgres
        image: box:1
        command:
        - sh
        - -ec
        - |
          if [ ! -e $PGDATA ]; then
            initdb --auth=trust --no-sync
            echo host all all all trust >> $PGDATA/pg_hba.conf
          fi
          pg_controldata | grep 'cluster state' | tr -s ' '
          exec postgres -k /data -h 0.0.0.0
        env:
        - {name: PATH, value: "/bin:/usr/lib/postgresql/15/bin"}
        - {name: PGDATA, value: /data/pg}
        - {name: PGHOST, value: /data}
        - {name: PGDATABASE, value: postgres}
        resources: {limits: {memory: 512Mi, cpu: 1}, requests: {cpu: 100m}}
        startupProbe: {exec: {command: [grep, ready, /data/pg/postmaster.pid]}, periodSeconds: 5, timeoutSeconds: 60, failureThreshold: 60}
        # This row shows that Stead has stopped the pod, while DNS and Services still worked.
        lifecycle: {preStop: {exec: {command: [psql, -h, db, -c, "insert into kept values ('stopping')"]}}}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: usr, mountPath: /lib, subPath: lib, readOnly: true}
        - {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}
        - {name: users, mountPath: /etc/passwd, readOnly: true}
      volumes:
      - {name: usr, hostPath: {path: /usr}}
      - {name: users, hostPath: {path: /etc/passwd}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
