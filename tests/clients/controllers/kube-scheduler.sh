#!/bin/sh
# kube-scheduler under the name `second`. With dynamic resource allocation, it would wait for kinds that Skiff lacks.
cat >scheduler.yaml <<END
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: "$KUBECONFIG"}
leaderElection: {resourceName: second}
profiles: [{schedulerName: second}]
END
exec "$BIN/kube-scheduler" --config=scheduler.yaml --secure-port=0 --feature-gates=DynamicResourceAllocation=false
