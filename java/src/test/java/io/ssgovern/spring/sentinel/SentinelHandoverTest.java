package io.ssgovern.spring.sentinel;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.util.Collections;
import org.junit.jupiter.api.Test;

/** Which rules leave Sentinel's lists. The real Sentinel is in tests/compat. */
class SentinelHandoverTest {
  @Test
  void onlyTranslationsOfAppliedRulesAreRemoved() {
    String list = "[{'count':2,'ssgRule':'a#1'}, {'count':0.5,'ssgRule':'b#1'}, {'grade':1}]";
    String text = list.replace('\'', '"');
    assertEquals(
        "[{'count':0.5,'ssgRule':'b#1'},{'grade':1}]".replace('\'', '"'),
        SentinelHandover.without(text, Collections.singleton("a#1")));
    assertSame(text, SentinelHandover.without(text, Collections.emptySet()));
    assertNull(SentinelHandover.without(null, Collections.singleton("a#1")));
  }
}
