# Initializes the cluster. If it is already initialized, the job fails without changing anything.
apiVersion: batch/v1
kind: Job
metadata:
  name: ticketing-init
  namespace: ticketing
spec:
  backoffLimit: 3
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: init
          image: ticketing
          # No grace period is needed, because no client can hold a lock from an earlier cluster.
          args: [init, --wait, "120", --restart-grace, "0"]
          envFrom:
            - configMapRef: { name: ticketing }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /etc/ticketing/secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: ticketing, defaultMode: 0440 }
