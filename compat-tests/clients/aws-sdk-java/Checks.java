// Tests minikv with the AWS SDK for Java: its CRT client, its CRT transport and its default transport.

import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import software.amazon.awssdk.core.async.AsyncRequestBody;
import software.amazon.awssdk.core.async.AsyncResponseTransformer;
import software.amazon.awssdk.core.util.VersionInfo;
import software.amazon.awssdk.http.SdkHttpConfigurationOption;
import software.amazon.awssdk.http.crt.AwsCrtAsyncHttpClient;
import software.amazon.awssdk.http.nio.netty.NettyNioAsyncHttpClient;
import software.amazon.awssdk.services.s3.S3AsyncClient;
import software.amazon.awssdk.utils.AttributeMap;

public class Checks {
    static final String BUCKET = System.getenv("BUCKET"), SCHEME = System.getenv("SCHEME");
    static final List<String> FILES = List.of("empty", "five", "5MiB");

    public static void main(String[] arguments) throws Exception {
        System.out.println("AWS SDK for Java " + VersionInfo.SDK_VERSION);
        var endpoint = URI.create(System.getenv("ENDPOINT"));
        // The CRT has no setting for a private CA.
        var trusting = AttributeMap.builder().put(SdkHttpConfigurationOption.TRUST_ALL_CERTIFICATES, true).build();
        try (var s3 = S3AsyncClient.crtBuilder().endpointOverride(endpoint).forcePathStyle(true)
                .httpConfiguration(http -> http.trustAllCertificatesEnabled(true)).build()) {
            run("CRT client", s3);
        }
        // Without multipartEnabled, whose download of an empty object sometimes hangs, also against MinIO.
        for (var transport : List.of(AwsCrtAsyncHttpClient.builder().buildWithDefaults(trusting), NettyNioAsyncHttpClient.builder().buildWithDefaults(trusting))) {
            try (transport; var s3 = S3AsyncClient.builder().endpointOverride(endpoint).forcePathStyle(true).httpClient(transport).build()) {
                run(transport.clientName(), s3);
            }
        }
    }

    static void run(String client, S3AsyncClient s3) throws Exception {
        check(client + ": create a bucket", () -> {
            s3.createBucket(r -> r.bucket(BUCKET)).join();
            return s3.listBuckets().join().buckets().stream().anyMatch(bucket -> bucket.name().equals(BUCKET));
        });
        for (var name : FILES) {
            check(client + ": " + name + " round-trips unchanged", () -> roundTrips(s3, name, Files.readAllBytes(Path.of(System.getenv("DATA"), name))));
        }
        check(client + ": an object above the part size round-trips", () -> roundTrips(s3, "parts", "0123456".repeat(1_300_000).getBytes()));
        check(client + ": a copy keeps metadata", () -> {
            s3.copyObject(r -> r.sourceBucket(BUCKET).sourceKey("five").destinationBucket(BUCKET).destinationKey("copy")).join();
            return s3.headObject(r -> r.bucket(BUCKET).key("copy")).join().metadata().containsValue("five");
        });
        check(client + ": the bucket can be emptied and removed", () -> {
            for (var object : s3.listObjectsV2(r -> r.bucket(BUCKET)).join().contents()) {
                s3.deleteObject(r -> r.bucket(BUCKET).key(object.key())).join();
            }
            return s3.deleteBucket(r -> r.bucket(BUCKET)).join().sdkHttpResponse().isSuccessful();
        });
    }

    static boolean roundTrips(S3AsyncClient s3, String key, byte[] body) {
        s3.putObject(r -> r.bucket(BUCKET).key(key).metadata(Map.of("name", key)), AsyncRequestBody.fromBytes(body)).join();
        var read = s3.getObject(r -> r.bucket(BUCKET).key(key), AsyncResponseTransformer.toBytes()).join();
        return java.util.Arrays.equals(body, read.asByteArrayUnsafe());
    }

    static void check(String name, Callable<Boolean> holds) throws Exception {
        String reason;
        try {
            reason = holds.call() ? "" : "wrong result";
        } catch (Exception error) {
            reason = error.toString().replaceAll("\\s+", " ");
        }
        var outcome = reason.isEmpty() ? "ok" : "FAIL";
        System.out.printf("  %-5s aws-sdk-java/%s %s %s%n", outcome, SCHEME, name, reason);
        var line = String.join("\t", "aws-sdk-java", SCHEME, name, outcome, reason) + "\n";
        Files.writeString(Path.of(System.getenv("RESULTS")), line, StandardOpenOption.APPEND);
    }
}
