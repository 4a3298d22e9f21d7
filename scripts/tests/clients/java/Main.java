import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.lock.LockResponse;
import java.io.File;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** jetcd, whose locks and elections are the server's; see ../README.md. */
public final class Main {
  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  private static <T> T soon(CompletableFuture<T> answer) throws Exception {
    return answer.get(20, TimeUnit.SECONDS);
  }

  private static void check(boolean isSo, String what) {
    if (!isSo) {
      System.err.println("java: " + what);
      System.exit(1);
    }
  }

  /** Logs in as alice, with a certificate and a password. */
  private static Client connect() throws Exception {
    String certificates = System.getenv("CERTIFICATES");
    return Client.builder()
        .endpoints(System.getenv("ENDPOINTS").split(","))
        .user(bytes("alice"))
        .password(bytes("alice's"))
        .sslContext(
            builder ->
                builder
                    .trustManager(new File(certificates, "ca.crt"))
                    .keyManager(new File(certificates, "alice.crt"), new File(certificates, "alice.key")))
        .build();
  }

  public static void main(String[] args) throws Exception {
    try (Client client = connect()) {
      var keys = client.getKVClient();
      soon(keys.put(bytes("app/java"), bytes("1")));
      var got = soon(keys.get(bytes("app/java"))).getKvs();
      check(got.get(0).getValue().toString().equals("1"), "a key is read as it was written");
      try {
        soon(keys.put(bytes("other/java"), bytes("1")));
        check(false, "she may not write that");
      } catch (ExecutionException error) {
        check(error.toString().contains("permission denied"), "another reason: " + error);
      }
      locks(client);
      elections(client);
    }
    System.out.println("java: fine");
    // Some of its threads never end.
    System.exit(0);
  }

  private static long lease(Client client) throws Exception {
    return soon(client.getLeaseClient().grant(60)).getID();
  }

  private static void locks(Client client) throws Exception {
    var locks = client.getLockClient();
    LockResponse first = soon(locks.lock(bytes("app/java-lock"), lease(client)));
    CompletableFuture<LockResponse> second = locks.lock(bytes("app/java-lock"), lease(client));
    Thread.sleep(300);
    check(!second.isDone(), "a lock has one owner");
    soon(locks.unlock(first.getKey()));
    soon(locks.unlock(soon(second).getKey()));
  }

  private static void elections(Client client) throws Exception {
    var elections = client.getElectionClient();
    ByteSequence name = bytes("app/java-election");
    BlockingQueue<String> leaders = new LinkedBlockingQueue<>();
    elections.observe(
        name,
        new Election.Listener() {
          @Override
          public void onNext(LeaderResponse response) {
            leaders.add(response.getKv().getValue().toString());
          }

          @Override
          public void onError(Throwable error) {}

          @Override
          public void onCompleted() {}
        });
    var first = soon(elections.campaign(name, lease(client), bytes("first")));
    check("first".equals(leaders.poll(20, TimeUnit.SECONDS)), "the first is told");
    soon(elections.proclaim(first.getLeader(), bytes("again")));
    check("again".equals(leaders.poll(20, TimeUnit.SECONDS)), "what it proclaims is told");
    var second = elections.campaign(name, lease(client), bytes("second"));
    soon(elections.resign(first.getLeader()));
    soon(second);
    check("second".equals(leaders.poll(20, TimeUnit.SECONDS)), "the second is told");
    check(soon(elections.leader(name)).getKv().getValue().toString().equals("second"), "it leads");
  }
}
