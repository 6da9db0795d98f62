// Drives fabric8 with nothing but a kubeconfig, and prints its steps for docs/compatibility.md.
import io.fabric8.kubernetes.api.model.*;
import io.fabric8.kubernetes.client.*;
import io.fabric8.kubernetes.client.informers.ResourceEventHandler;
import java.io.*;
import java.util.*;
import java.util.concurrent.*;

class Fabric8 {
  public static void main(String[] args) throws Exception {
    try (var client = new KubernetesClientBuilder().build()) {
      var maps = client.configMaps().inNamespace("default");
      BlockingQueue<String> watched = new LinkedBlockingQueue<>(), informed = new LinkedBlockingQueue<>();
      maps.withName("sky").watch(new Watcher<ConfigMap>() {
        public void eventReceived(Action action, ConfigMap map) { watched.add(action.name()); }
        public void onClose(WatcherException why) { watched.add(why.toString()); }
      });
      maps.withName("sky").inform(new ResourceEventHandler<ConfigMap>() {
        public void onAdd(ConfigMap map) { informed.add("ADDED"); }
        public void onUpdate(ConfigMap old, ConfigMap map) { informed.add("MODIFIED"); }
        public void onDelete(ConfigMap map, boolean unknown) { informed.add("DELETED"); }
      });
      var sky = new ConfigMapBuilder().withNewMetadata().withName("sky").endMetadata();
      maps.resource(sky.withData(Map.of("day", "blue")).build()).serverSideApply();
      var applied = maps.resource(sky.withData(Map.of("night", "black")).build()).serverSideApply();
      row("serverSideApply", applied.getData(), "{night=black}");
      maps.withName("sky").delete();
      var life = "[ADDED, MODIFIED, DELETED]";
      row("watch", List.of(watched.take(), watched.take(), watched.take()), life);
      row("inform", List.of(informed.take(), informed.take(), informed.take()), life);

      var talker = client.pods().inNamespace("default").load("talker.yaml");
      talker.create();
      talker.waitUntilReady(60, TimeUnit.SECONDS);
      talker.watchLog().getOutput().read();
      var out = new ByteArrayOutputStream();
      row("exec", talker.writingOutput(out).exec("sh", "-c", "printf out; exit 3").exitCode().get() + " " + out, "3 out");
      var noise = new byte[1 << 20];
      new Random(1).nextBytes(noise);
      var sent = talker.file("/noise").upload(new ByteArrayInputStream(noise));
      row("copy", sent + " " + Arrays.equals(noise, talker.file("/noise").read().readAllBytes()), "true true");
      var page = java.net.URI.create("http://127.0.0.1:" + talker.portForward(80).getLocalPort()).toURL();
      row("portForward", new String(page.openStream().readAllBytes()), "ahoy\n");
    }
    System.exit(0);
  }

  static void row(String name, Object seen, String expected) {
    System.out.println(name + " | " + (expected.equals("" + seen) ? "works" : "differs: " + seen));
  }
}
