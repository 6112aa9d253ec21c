package io.ssgovern.spring;

import static com.tngtech.archunit.core.domain.JavaCall.Predicates.target;
import static com.tngtech.archunit.core.domain.properties.HasName.Predicates.nameMatching;
import static com.tngtech.archunit.lang.syntax.ArchRuleDefinition.classes;
import static com.tngtech.archunit.lang.syntax.ArchRuleDefinition.noClasses;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.tngtech.archunit.core.domain.Dependency;
import com.tngtech.archunit.core.domain.JavaClass;
import com.tngtech.archunit.core.domain.JavaClasses;
import com.tngtech.archunit.core.importer.ClassFileImporter;
import com.tngtech.archunit.core.importer.ImportOption;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The packages are layers, as the root's package-info.java lists them. */
class ArchitectureTest {
  private static final String ROOT = "io.ssgovern.spring";
  private static final String SHADED = "com.fasterxml.jackson.core..";
  private static final String CORE = "json runtime rules limits breakers records calls";
  private static final List<String> LOWEST_FIRST =
      Arrays.asList(
          (CORE
                  + " interface internals settings threads nodes balancer tracing registry election"
                  + " clients servers gateways dubbo methods messages sentinel databases reporting"
                  + " config actuator startup entry")
              .split(" "));

  /** Their names are released, so they share the root package with the entry points. */
  private static final String INTERFACE =
      "(CallFallback|CallRefusedException|DefaultFeignFallback|Guarded|ItemChangedEvent"
          + "|LeaderOnly|LimitKey|SsGovernProperties)([$].*)?";

  private static final JavaClasses CLASSES =
      new ClassFileImporter()
          .withImportOption(new ImportOption.DoNotIncludeTests())
          .importPackages(ROOT);

  private static int layerOf(JavaClass type) {
    String name = type.getBaseComponentType().getName().substring(ROOT.length() + 1);
    String layer =
        name.contains(".") ? name.split("[.]")[0] : name.matches(INTERFACE) ? "interface" : "entry";
    assertTrue(LOWEST_FIRST.contains(layer), "give the package " + layer + " a layer");
    return LOWEST_FIRST.indexOf(layer);
  }

  @Test
  void classesUseOnlyTheirOwnAndLowerLayers() {
    for (JavaClass javaClass : CLASSES) {
      for (Dependency use : javaClass.getDirectDependenciesFromSelf()) {
        if (use.getTargetClass().getPackageName().startsWith(ROOT)) {
          assertTrue(layerOf(use.getTargetClass()) <= layerOf(javaClass), use.getDescription());
        }
      }
    }
  }

  @Test
  void theCoreUsesNoFramework() {
    classes()
        .that()
        .resideInAnyPackage(
            Stream.of(CORE.split(" ")).map(name -> ROOT + "." + name).toArray(String[]::new))
        .should()
        .onlyDependOnClassesThat()
        .resideInAnyPackage(
            "java..", "javax.net.ssl", "org.apache.commons.logging", SHADED, ROOT + "..")
        .check(CLASSES);
  }

  /** In the jar, these classes are the starter's own copy, and never the application's. */
  @Test
  void onlyOnePackageUsesTheShadedLibrary() {
    noClasses()
        .that()
        .resideOutsideOfPackage(ROOT + ".json")
        .should()
        .dependOnClassesThat()
        .resideInAPackage(SHADED)
        .check(CLASSES);
  }

  @Test
  void onlyOnePackageOpensPrivateMembers() {
    noClasses()
        .that()
        .resideOutsideOfPackage(ROOT + ".internals")
        .should()
        .callMethodWhere(target(nameMatching("(set|make|trySet)Accessible|privateLookupIn")))
        .orShould()
        .dependOnClassesThat()
        .haveSimpleNameStartingWith("DirectFieldAccess")
        .check(CLASSES);
  }

  @Test
  void everyPackageDescribesItself() {
    for (JavaClass javaClass : CLASSES) {
      Path folder = Paths.get("src/main/java", javaClass.getPackageName().split("[.]"));
      assertTrue(Files.exists(folder.resolve("package-info.java")), folder.toString());
    }
  }
}
