package io.ssgovern.spring.config;

import java.util.Collections;
import java.util.List;
import java.util.stream.Collectors;
import org.springframework.boot.context.config.ConfigData;
import org.springframework.boot.context.config.ConfigDataLoader;
import org.springframework.boot.context.config.ConfigDataLoaderContext;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.Profiles;
import org.springframework.core.env.MapPropertySource;

/**
 * Gives each {@code ssgovern:} import its place among Spring's sources, and asks no node.
 *
 * <p>Spring resolves an import before it reads {@code application-prod.yml}, which may name other
 * nodes or another namespace. So {@link ItemLoader} fills the places afterwards.
 */
public final class ImportResolver
    implements ConfigDataLocationResolver<ItemImport>, ConfigDataLoader<ItemImport> {
  @Override
  public boolean isResolvable(ConfigDataLocationResolverContext context, ConfigDataLocation at) {
    return at.hasPrefix(ItemImport.PREFIX);
  }

  @Override
  public List<ItemImport> resolve(
      ConfigDataLocationResolverContext context, ConfigDataLocation at) {
    return Collections.singletonList(
        ItemImport.parse(at.getNonPrefixedValue(ItemImport.PREFIX), at.isOptional()));
  }

  @Override
  public List<ItemImport> resolveProfileSpecific(
      ConfigDataLocationResolverContext context, ConfigDataLocation at, Profiles profiles) {
    ItemImport general = resolve(context, at).get(0);
    if (general.isText) {
      return Collections.emptyList();
    }
    return profiles.getAccepted().stream().map(general::forProfile).collect(Collectors.toList());
  }

  @Override
  public ConfigData load(ConfigDataLoaderContext context, ItemImport item) {
    return new ConfigData(
        Collections.singleton(new MapPropertySource(item.toString(), new ImportSlot(item))));
  }
}
