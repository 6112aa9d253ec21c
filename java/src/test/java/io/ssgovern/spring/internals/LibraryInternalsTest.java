package io.ssgovern.spring.internals;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.settings.Libraries;
import java.util.Collections;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.util.ClassUtils;

/** The private members exist in the tests' libraries, and a missing one is noticed. */
class LibraryInternalsTest {
  static class Library {
    private final String name = "of the library";
  }

  static class Application extends Library {
    private final String name = "of the application";
  }

  @ParameterizedTest
  @EnumSource(
      names = {"CLIENT_OBSERVATIONS", "UPLOAD_BUFFERS"},
      mode = EnumSource.Mode.EXCLUDE)
  void membersExist(LibraryInternals internals) {
    assertTrue(internals.check());
  }

  @Test
  void membersOfOneGenerationOfSpringExist() {
    boolean isSpring6 = ClassUtils.isPresent(Libraries.SPRING_6, null);
    assertEquals(isSpring6, LibraryInternals.CLIENT_OBSERVATIONS.check());
    assertEquals(!isSpring6, LibraryInternals.UPLOAD_BUFFERS.check());
  }

  @Test
  void missingMembersAreNamedUnlessTheirLibraryIsAbsent() {
    String library = Library.class.getName();
    assertEquals(
        Collections.singletonList(library + "#gone"),
        LibraryInternals.missingIn("", library + " name gone", "absent.Library name"));
  }

  @Test
  void fieldsOfSubclassesDoNotHideThoseOfTheLibrary() {
    assertEquals(
        "of the library", LibraryInternals.TASK_DECORATORS.read(new Application(), "name"));
  }
}
