package io.ssgovern.spring.servers;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.ssgovern.spring.calls.Membership;
import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Which requests may name their lane and caller. Real proxies are tried in tests/compat. */
class HeaderTrustPolicyTest {
  /** The SDK's test has the same values. */
  private static final String CLUSTER_KEY = "f82681b6a0e142d4546347ffc3002730";

  private static final String KEY = "99e3859ce5b6f2ee8675cab8776dd632";

  @ParameterizedTest
  @CsvSource({
    ",10.1.2.3,HTTP/1.1,x-forwarded-proto,,false",
    ",0:0:0:0:0:0:0:1,HTTP/1.1,,,false",
    ",fd00:0:0:0:0:0:0:1,HTTP/2.0,,,false",
    ",100.64.0.1,HTTP/1.1,,,false",
    ",,HTTP/1.1,,,false",
    ",172.32.0.1,HTTP/1.1,,,true",
    ",2001:db8:0:0:0:0:0:1,HTTP/1.1,,,true",
    ",10.1.2.3,HTTP/1.0,,,true",
    ",10.1.2.3,HTTP/1.1,x-forwarded-for,,true",
    ",10.1.2.3,HTTP/1.1,x-real-ip,,true",
    ",10.1.2.3,HTTP/1.1,forwarded,guessed,true",
    ",203.0.113.9,HTTP/1.1,x-forwarded-for," + KEY + ",false",
    "false,10.1.2.3,HTTP/1.1,,,true",
    "false,10.1.2.3,HTTP/1.1,," + KEY + ",false",
    "true,203.0.113.9,HTTP/1.0,x-forwarded-for,,false"
  })
  void onlyMembersAndDirectPrivatePeersAreBelieved(
      Boolean trust, String peer, String protocol, String added, String key, boolean isRejected) {
    Map<String, String> headers = new HashMap<>();
    headers.put("ssg-caller", "admin");
    headers.put(added, "any");
    headers.put(Membership.HEADER, key);
    HeaderTrustPolicy policy =
        new HeaderTrustPolicy(() -> new Membership(CLUSTER_KEY), "ORDERS", trust);
    assertEquals(isRejected, policy.rejects(headers::get, peer, () -> protocol));
  }
}
