// Runs one node of Elasticsearch: java -cp 'lib/*' Elasticsearch.java PORT DIR
import org.codelibs.elasticsearch.runner.ElasticsearchClusterRunner;

public class Elasticsearch {
    public static void main(String[] args) throws Exception {
        ElasticsearchClusterRunner runner = new ElasticsearchClusterRunner();
        runner.onBuild((number, settings) -> {
            settings.put("http.port", args[0]);
            settings.put("transport.port", "0");
            settings.put("discovery.type", "single-node");
            settings.putList("discovery.seed_hosts");
            settings.put("cluster.routing.allocation.disk.threshold_enabled", false);
        }).build(ElasticsearchClusterRunner.newConfigs().clusterName("mcpp-test").numOfNode(1).basePath(args[1]));
        Thread.currentThread().join();
    }
}
