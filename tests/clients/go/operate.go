// What an operator does: installs its CRD, wins a leader election, and reconciles from informers.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	core "k8s.io/api/core/v1"
	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	"k8s.io/apimachinery/pkg/api/equality"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/yaml"
)

const definition = `
metadata: {name: rafts.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: rafts, singular: raft, kind: Raft, listKind: RaftList}
  conversion: {strategy: None}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: self.crew < 9, message: too many}]
            properties:
              crew: {type: integer, minimum: 0, default: 2}
              colour: {type: string, enum: [red, blue]}
              ports: {type: array, items: {x-kubernetes-int-or-string: true}}
              notes: {type: object, additionalProperties: {type: string}}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
`

var rafts = schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "rafts"}

func operate() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	config := must(clientcmd.BuildConfigFromKubeconfigGetter("", clientcmd.NewDefaultClientConfigLoadingRules().Load))
	client := kubernetes.NewForConfigOrDie(config)
	install(ctx, extensionsclient.NewForConfigOrDie(config))
	fmt.Println("install and update a CRD")
	informCustom(ctx, dynamic.NewForConfigOrDie(config))
	fmt.Println("informer of a custom kind")
	informBuiltIn(ctx, client)
	fmt.Println("informers of built-in kinds")
	elect(ctx, client)
	fmt.Println("leader election")
}

func until(ctx context.Context, what string, holds func() bool) {
	condition := func(context.Context) (bool, error) { return holds(), nil }
	if err := wait.PollUntilContextCancel(ctx, 50*time.Millisecond, true, condition); err != nil {
		log.Panicf("waiting for %s: %v", what, err)
	}
}

func install(ctx context.Context, client extensionsclient.Interface) {
	definitions := client.ApiextensionsV1().CustomResourceDefinitions()
	var wanted extensions.CustomResourceDefinition
	check(yaml.UnmarshalStrict([]byte(definition), &wanted))
	must(definitions.Create(ctx, &wanted, meta.CreateOptions{}))
	wanted.Spec.Names.ShortNames = []string{"rf"}
	check(retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		stored := must(definitions.Get(ctx, wanted.Name, meta.GetOptions{}))
		stored.Spec.Names = wanted.Spec.Names
		stored, err := definitions.Update(ctx, stored, meta.UpdateOptions{})
		if err == nil {
			_, err = definitions.UpdateStatus(ctx, stored, meta.UpdateOptions{})
		}
		return err
	}))
	stored := must(definitions.Get(ctx, wanted.Name, meta.GetOptions{}))
	if !equality.Semantic.DeepEqual(stored.Spec, wanted.Spec) {
		log.Panicf("the CRD was stored as\n%s", must(yaml.Marshal(stored.Spec)))
	}
}

func informCustom(ctx context.Context, client dynamic.Interface) {
	informer := dynamicinformer.NewDynamicSharedInformerFactory(client, 0).ForResource(rafts).Informer()
	events := make(chan string, 8)
	note := func(verb string, object any) {
		raft := object.(*unstructured.Unstructured).Object
		events <- fmt.Sprint(verb, " ", raft["spec"], " ", raft["status"])
	}
	must(informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { note("added", object) },
		UpdateFunc: func(_, object any) { note("updated", object) },
		DeleteFunc: func(object any) { note("deleted", object) },
	}))
	go informer.Run(ctx.Done())
	until(ctx, "the informer of rafts", informer.HasSynced)
	objects := client.Resource(rafts).Namespace("default")
	raft := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "example.com/v1", "kind": "Raft", "metadata": map[string]any{"name": "a"}, "spec": map[string]any{},
	}}
	raft = must(objects.Create(ctx, raft, meta.CreateOptions{}))
	raft.Object["status"] = map[string]any{"afloat": true}
	must(objects.UpdateStatus(ctx, raft, meta.UpdateOptions{}))
	check(objects.Delete(ctx, "a", meta.DeleteOptions{}))
	for _, expected := range []string{
		"added map[crew:2] <nil>", "updated map[crew:2] map[afloat:true]", "deleted map[crew:2] map[afloat:true]",
	} {
		until(ctx, expected, func() bool { return len(events) > 0 })
		if found := <-events; found != expected {
			log.Panicf("got %q, expected %q", found, expected)
		}
	}
}

// informBuiltIn includes the kinds that an extension API server and a Service proxy wait for.
func informBuiltIn(ctx context.Context, client kubernetes.Interface) {
	factory := informers.NewSharedInformerFactory(client, 0)
	factory.Flowcontrol().V1().FlowSchemas().Informer()
	factory.Flowcontrol().V1().PriorityLevelConfigurations().Informer()
	ranges := factory.Networking().V1().ServiceCIDRs().Lister()
	addresses := factory.Networking().V1().IPAddresses().Lister()
	factory.Start(ctx.Done())
	for kind, isSynced := range factory.WaitForCacheSync(ctx.Done()) {
		if !isSynced {
			log.Panicf("the informer of %v has not synced", kind)
		}
	}
	until(ctx, "the Service range", func() bool {
		_, err := ranges.Get("kubernetes")
		return err == nil
	})
	services := client.CoreV1().Services("default")
	service := &core.Service{ObjectMeta: meta.ObjectMeta{Name: "a"}, Spec: core.ServiceSpec{Ports: []core.ServicePort{{Port: 80}}}}
	service = must(services.Create(ctx, service, meta.CreateOptions{}))
	hasAddress := func() bool {
		address, err := addresses.Get(service.Spec.ClusterIP)
		return err == nil && address.Spec.ParentRef.Name == "a"
	}
	until(ctx, "the Service's address", hasAddress)
	check(services.Delete(ctx, "a", meta.DeleteOptions{}))
	until(ctx, "the release of the address", func() bool { return !hasAddress() })
}

// elect runs two candidates. The second must lead only after the first has stepped down.
func elect(ctx context.Context, client kubernetes.Interface) {
	run := func(ctx context.Context, name string) *leaderelection.LeaderElector {
		elector := must(leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  meta.ObjectMeta{Namespace: "default", Name: "rafts"},
				Client:     client.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			},
			LeaseDuration:   15 * time.Second,
			RenewDeadline:   10 * time.Second,
			RetryPeriod:     2 * time.Second,
			ReleaseOnCancel: true,
			Callbacks:       leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) {}, OnStoppedLeading: func() {}},
		}))
		go elector.Run(ctx)
		return elector
	}
	firstTerm, stepDown := context.WithCancel(ctx)
	until(ctx, "the first leader", run(firstTerm, "first").IsLeader)
	second := run(ctx, "second")
	until(ctx, "the second candidate to see the leader", func() bool { return second.GetLeader() == "first" })
	stepDown()
	until(ctx, "the second leader", second.IsLeader)
}
