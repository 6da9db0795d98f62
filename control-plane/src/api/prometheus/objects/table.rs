//! The metrics of each kind: those that the dashboards and alerts of kube-prometheus and Grafana query.

use skiff_api::Kind;

use super::Derivation::{self, *};
use super::Metric;

const CREATED: Derivation = Time("/metadata/creationTimestamp");
const POD_PHASES: &[&str] = &["Pending", "Running", "Succeeded", "Failed", "Unknown"];
const POD_REASONS: &[&str] =
    &["Evicted", "NodeAffinity", "NodeLost", "Shutdown", "UnexpectedAdmissionError"];
const QOS_CLASSES: &[&str] = &["BestEffort", "Burstable", "Guaranteed"];
const VOLUME_PHASES: &[&str] = &["Pending", "Available", "Bound", "Released", "Failed"];
const NODE_INFO: &[(&str, &str)] = &[
    ("container_runtime_version", "/status/nodeInfo/containerRuntimeVersion"),
    ("kernel_version", "/status/nodeInfo/kernelVersion"),
    ("kubelet_version", "/status/nodeInfo/kubeletVersion"),
    ("os_image", "/status/nodeInfo/osImage"),
    ("pod_cidr", "/spec/podCIDR"),
];
const CLAIM_INFO: &[(&str, &str)] =
    &[("storageclass", "/spec/storageClassName"), ("volumename", "/spec/volumeName")];
const CONTAINER_INFO: &[(&str, &str)] = &[
    ("container_id", "/status/containerID"),
    ("image", "/status/image"),
    ("image_id", "/status/imageID"),
    ("image_spec", "/image"),
];

/// Each kind, with the label for an object's name and with its metrics.
#[rustfmt::skip]
pub(super) const KINDS: &[(Kind, &str, &[Metric])] = &[
    (Kind::Namespace, "namespace", &[
        ("kube_namespace_created", "When the namespace was created.", CREATED),
        ("kube_namespace_labels", "The object's labels.", ObjectLabels),
        ("kube_namespace_status_phase", "The namespace's phase.", OneOf("phase", "/status/phase", &["Active", "Terminating"])),
    ]),
    (Kind::Node, "node", &[
        ("kube_node_info", "The node's software and pod CIDR.", Info(NODE_INFO)),
        ("kube_node_created", "When the node was created.", CREATED),
        ("kube_node_labels", "The object's labels.", ObjectLabels),
        ("kube_node_spec_taint", "The node's taints.", Taints),
        ("kube_node_spec_unschedulable", "Whether the node is cordoned.", Number("/spec/unschedulable")),
        ("kube_node_status_allocatable", "The resources available to pods.", Resources("/status/allocatable")),
        ("kube_node_status_capacity", "The node's resources.", Resources("/status/capacity")),
        ("kube_node_status_condition", "The node's conditions.", Conditions),
    ]),
    (Kind::Pod, "pod", &[
        ("kube_pod_info", "The pod's addresses, node and creator.", PodInfo),
        ("kube_pod_created", "When the pod was created.", CREATED),
        ("kube_pod_labels", "The object's labels.", ObjectLabels),
        ("kube_pod_owner", "The object's controlling owner.", Owner),
        ("kube_pod_start_time", "When the node accepted the pod.", Time("/status/startTime")),
        ("kube_pod_status_phase", "The pod's phase.", OneOf("phase", "/status/phase", POD_PHASES)),
        ("kube_pod_status_qos_class", "The pod's quality of service class.", OneOf("qos_class", "/status/qosClass", QOS_CLASSES)),
        ("kube_pod_status_ready", "Whether the pod is ready.", Condition("Ready")),
        ("kube_pod_status_reason", "Why the pod was stopped.", OneOf("reason", "/status/reason", POD_REASONS)),
        ("kube_pod_status_scheduled", "Whether the pod has a node.", Condition("PodScheduled")),
    ]),
    (Kind::Deployment, "deployment", &[
        ("kube_deployment_labels", "The object's labels.", ObjectLabels),
        ("kube_deployment_metadata_generation", "The generation of the spec.", Number("/metadata/generation")),
        ("kube_deployment_spec_replicas", "Desired pods.", Number("/spec/replicas")),
        ("kube_deployment_status_condition", "The Deployment's conditions.", Conditions),
        ("kube_deployment_status_observed_generation", "The generation that the controller has seen.", Number("/status/observedGeneration")),
        ("kube_deployment_status_replicas", "Existing pods.", Number("/status/replicas")),
        ("kube_deployment_status_replicas_available", "Available pods.", Number("/status/availableReplicas")),
        ("kube_deployment_status_replicas_ready", "Ready pods.", Number("/status/readyReplicas")),
        ("kube_deployment_status_replicas_unavailable", "Missing or unavailable pods.", Number("/status/unavailableReplicas")),
        ("kube_deployment_status_replicas_updated", "Pods of the newest template.", Number("/status/updatedReplicas")),
    ]),
    (Kind::ReplicaSet, "replicaset", &[
        ("kube_replicaset_owner", "The object's controlling owner.", Owner),
        ("kube_replicaset_spec_replicas", "Desired pods.", Number("/spec/replicas")),
        ("kube_replicaset_status_ready_replicas", "Ready pods.", Number("/status/readyReplicas")),
    ]),
    (Kind::StatefulSet, "statefulset", &[
        ("kube_statefulset_labels", "The object's labels.", ObjectLabels),
        ("kube_statefulset_metadata_generation", "The generation of the spec.", Number("/metadata/generation")),
        ("kube_statefulset_replicas", "Desired pods.", Number("/spec/replicas")),
        ("kube_statefulset_status_current_revision", "The revision being replaced.", Text("revision", "/status/currentRevision")),
        ("kube_statefulset_status_observed_generation", "The generation that the controller has seen.", Number("/status/observedGeneration")),
        ("kube_statefulset_status_replicas", "Existing pods.", Number("/status/replicas")),
        ("kube_statefulset_status_replicas_ready", "Ready pods.", Number("/status/readyReplicas")),
        ("kube_statefulset_status_replicas_updated", "Pods of the newest template.", Number("/status/updatedReplicas")),
        ("kube_statefulset_status_update_revision", "The newest revision.", Text("revision", "/status/updateRevision")),
    ]),
    (Kind::DaemonSet, "daemonset", &[
        ("kube_daemonset_labels", "The object's labels.", ObjectLabels),
        ("kube_daemonset_status_current_number_scheduled", "Nodes that have the pod.", Number("/status/currentNumberScheduled")),
        ("kube_daemonset_status_desired_number_scheduled", "Nodes that need the pod.", Number("/status/desiredNumberScheduled")),
        ("kube_daemonset_status_number_available", "Available pods.", Number("/status/numberAvailable")),
        ("kube_daemonset_status_number_misscheduled", "Pods on the wrong nodes.", Number("/status/numberMisscheduled")),
        ("kube_daemonset_status_number_ready", "Ready pods.", Number("/status/numberReady")),
        ("kube_daemonset_status_updated_number_scheduled", "Pods of the newest template.", Number("/status/updatedNumberScheduled")),
    ]),
    (Kind::Job, "job_name", &[
        ("kube_job_complete", "Whether the Job has completed.", Condition("Complete")),
        ("kube_job_failed", "Whether the Job has failed.", Condition("Failed")),
        ("kube_job_owner", "The object's controlling owner.", Owner),
        ("kube_job_status_active", "Running pods.", Number("/status/active")),
        ("kube_job_status_completion_time", "When the Job completed.", Time("/status/completionTime")),
        ("kube_job_status_failed", "Failed pods.", Number("/status/failed")),
        ("kube_job_status_start_time", "When the Job started.", Time("/status/startTime")),
        ("kube_job_status_succeeded", "Successful pods.", Number("/status/succeeded")),
    ]),
    (Kind::CronJob, "cronjob", &[
        ("kube_cronjob_info", "The CronJob's schedule.", Info(&[("schedule", "/spec/schedule")])),
        ("kube_cronjob_spec_suspend", "Whether the CronJob is suspended.", Number("/spec/suspend")),
        ("kube_cronjob_status_last_schedule_time", "When a Job was last started.", Time("/status/lastScheduleTime")),
        ("kube_cronjob_status_last_successful_time", "When a Job last completed.", Time("/status/lastSuccessfulTime")),
    ]),
    (Kind::HorizontalPodAutoscaler, "horizontalpodautoscaler", &[
        ("kube_horizontalpodautoscaler_labels", "The object's labels.", ObjectLabels),
        ("kube_horizontalpodautoscaler_spec_max_replicas", "The upper limit.", Number("/spec/maxReplicas")),
        ("kube_horizontalpodautoscaler_spec_min_replicas", "The lower limit.", Number("/spec/minReplicas")),
        ("kube_horizontalpodautoscaler_status_current_replicas", "Existing pods.", Number("/status/currentReplicas")),
        ("kube_horizontalpodautoscaler_status_desired_replicas", "Desired pods.", Number("/status/desiredReplicas")),
    ]),
    (Kind::HorizontalPodAutoscaler, "hpa", &[
        ("kube_hpa_labels", "The object's labels, under the name from kube-state-metrics 1.", ObjectLabels),
    ]),
    (Kind::PodDisruptionBudget, "poddisruptionbudget", &[
        ("kube_poddisruptionbudget_status_current_healthy", "Healthy pods.", Number("/status/currentHealthy")),
        ("kube_poddisruptionbudget_status_desired_healthy", "Required healthy pods.", Number("/status/desiredHealthy")),
    ]),
    (Kind::Service, "service", &[
        ("kube_service_info", "The Service's address.", Info(&[("cluster_ip", "/spec/clusterIP"), ("uid", "/metadata/uid")])),
        ("kube_service_spec_type", "The Service's type.", Text("type", "/spec/type")),
    ]),
    (Kind::Endpoints, "endpoint", &[
        ("kube_endpoint_info", "An Endpoints object.", Info(&[])),
    ]),
    (Kind::Ingress, "ingress", &[
        ("kube_ingress_info", "The Ingress's class.", Info(&[("ingressclass", "/spec/ingressClassName")])),
    ]),
    (Kind::NetworkPolicy, "networkpolicy", &[
        ("kube_networkpolicy_labels", "The object's labels.", ObjectLabels),
    ]),
    (Kind::ConfigMap, "configmap", &[
        ("kube_configmap_info", "A ConfigMap.", Info(&[])),
    ]),
    (Kind::Secret, "secret", &[
        ("kube_secret_info", "A Secret.", Info(&[])),
    ]),
    (Kind::ResourceQuota, "resourcequota", &[
        ("kube_resourcequota", "The quota's limits and usage.", Quota),
    ]),
    (Kind::PersistentVolume, "persistentvolume", &[
        ("kube_persistentvolume_capacity_bytes", "The volume's capacity.", Quantity("/spec/capacity/storage")),
        ("kube_persistentvolume_status_phase", "The volume's phase.", OneOf("phase", "/status/phase", VOLUME_PHASES)),
    ]),
    (Kind::PersistentVolumeClaim, "persistentvolumeclaim", &[
        ("kube_persistentvolumeclaim_info", "The claim's class and volume.", Info(CLAIM_INFO)),
        ("kube_persistentvolumeclaim_labels", "The object's labels.", ObjectLabels),
        ("kube_persistentvolumeclaim_resource_requests_storage_bytes", "The requested size.", Quantity("/spec/resources/requests/storage")),
        ("kube_persistentvolumeclaim_status_phase", "The claim's phase.", OneOf("phase", "/status/phase", &["Pending", "Bound", "Lost"])),
    ]),
];

/// A list of containers in a pod's spec, the list of their statuses, the metrics of every container, and the metrics of
/// a container that has a status. Paths refer to an object with the container's `image`, `resources` and `status`.
type ContainerList = (&'static str, &'static str, &'static [Metric], &'static [Metric]);

#[rustfmt::skip]
pub(super) const CONTAINERS: &[ContainerList] = &[
    ("/spec/containers", "/status/containerStatuses", &[
        ("kube_pod_container_resource_limits", "The container's limits.", Resources("/resources/limits")),
        ("kube_pod_container_resource_requests", "The container's requests.", Resources("/resources/requests")),
    ], &[
        ("kube_pod_container_info", "The container's image and id.", Info(CONTAINER_INFO)),
        ("kube_pod_container_status_last_terminated_exitcode", "The exit code before the last restart.", Optional("/status/lastState/terminated/exitCode")),
        ("kube_pod_container_status_last_terminated_reason", "Why the container last restarted.", Text("reason", "/status/lastState/terminated/reason")),
        ("kube_pod_container_status_ready", "Whether the container is ready.", Number("/status/ready")),
        ("kube_pod_container_status_restarts_total", "Restarts of the container.", Number("/status/restartCount")),
        ("kube_pod_container_status_running", "Whether the container is running.", Exists("/status/state/running")),
        ("kube_pod_container_status_terminated", "Whether the container has exited.", Exists("/status/state/terminated")),
        ("kube_pod_container_status_terminated_reason", "Why the container exited.", Text("reason", "/status/state/terminated/reason")),
        ("kube_pod_container_status_waiting", "Whether the container is waiting.", Exists("/status/state/waiting")),
        ("kube_pod_container_status_waiting_reason", "Why the container is waiting.", Text("reason", "/status/state/waiting/reason")),
    ]),
    ("/spec/initContainers", "/status/initContainerStatuses", &[], &[
        ("kube_pod_init_container_status_restarts_total", "Restarts of the container.", Number("/status/restartCount")),
        ("kube_pod_init_container_status_waiting_reason", "Why the container is waiting.", Text("reason", "/status/state/waiting/reason")),
    ]),
];
