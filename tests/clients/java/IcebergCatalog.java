// SPDX-License-Identifier: Apache-2.0
import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/**
 * Serves Apache Iceberg's REST catalog on the loopback interface; Iceberg's own main class would listen on all interfaces.
 * The arguments are the port, the file of the database, the URL of the warehouse, and the endpoint of its S3 server.
 */
public class IcebergCatalog {
    public static void main(String[] arguments) throws Exception {
        var properties = Map.of(
            "type", "jdbc",
            "uri", "jdbc:sqlite:" + arguments[1],
            // SQLite rejects a second writer instead of making it wait.
            "clients", "1",
            "jdbc.schema-version", "V1",
            "jdbc.strict-mode", "true",
            "warehouse", arguments[2],
            "io-impl", "org.apache.iceberg.aws.s3.S3FileIO",
            "s3.endpoint", arguments[3],
            "s3.path-style-access", "true");
        var adapter = new RESTCatalogAdapter(CatalogUtil.buildIcebergCatalog("lake", properties, null));
        var context = new ServletContextHandler();
        context.addServlet(new ServletHolder(new RESTCatalogServlet(adapter)), "/*");
        var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])));
        server.setHandler(context);
        server.start();
        server.join();
    }
}
