package io.github.ticketinglock.spring;

import static org.hibernate.bytecode.enhance.spi.LazyPropertyInitializer.UNFETCHED_PROPERTY;

import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.hibernate.CacheMode;
import org.hibernate.Hibernate;
import org.hibernate.Session;
import org.hibernate.collection.spi.PersistentCollection;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SelfDirtinessTracker;
import org.hibernate.event.spi.EventSource;
import org.hibernate.event.spi.RefreshContext;
import org.hibernate.persister.entity.EntityPersister;
import org.hibernate.type.CollectionType;
import org.hibernate.type.Type;
import org.jspecify.annotations.Nullable;

/**
 * Updates a session's entities in place, where another holder has changed their rows, and keeps unflushed changes.
 *
 * <p>A new or cleared session would detach the caller's entities, and so drop later changes to them. A flush would
 * overwrite the rows with stale values. An entity whose rows are unchanged is not touched.
 */
final class EntityRefresh {
    /** Each entity costs a query per call. A larger session is a batch job, for which that cost would be quadratic. */
    private static final int MAX_ENTITIES = 256;

    private final EventSource session;
    private final Set<Object> arguments = Collections.newSetFromMap(new IdentityHashMap<>());
    private final Set<Object> ownersOfDirtyCollections = Collections.newSetFromMap(new IdentityHashMap<>());

    EntityRefresh(EventSource session, @Nullable Object[] arguments) {
        this.session = session;
        for (Object argument : arguments) {
            if (argument != null) {
                this.arguments.add(Hibernate.isInitialized(argument) ? Hibernate.unproxy(argument) : argument);
            }
        }
        session.getPersistenceContext()
                .forEachCollectionEntry(
                        (collection, entry) -> {
                            boolean isLoaded = collection.wasInitialized() && entry.getLoadedPersister() != null;
                            if (collection.isDirty()
                                    || isLoaded && !collection.equalsSnapshot(entry.getLoadedPersister())) {
                                ownersOfDirtyCollections.add(collection.getOwner());
                            }
                        },
                        true);
    }

    /** Returns false if an entity can still be stale. */
    boolean run() {
        List<Map.Entry<Object, EntityEntry>> entities = Stream.of(
                        session.getPersistenceContext().reentrantSafeEntityEntries())
                .filter(it -> it.getValue().isExistsInDatabase()
                        && !it.getValue().getStatus().isDeletedOrGone()
                        && it.getValue().getPersister().isMutable())
                .toList();
        boolean isSmall = entities.size() <= MAX_ENTITIES;
        boolean isCurrent = isSmall;
        try (Session reader = session.sessionWithOptions().connection().openSession()) {
            reader.setDefaultReadOnly(true);
            reader.setCacheMode(CacheMode.IGNORE);
            for (Map.Entry<Object, EntityEntry> it : entities) {
                if ((isSmall || arguments.contains(it.getKey())) && session.contains(it.getKey())) {
                    isCurrent &= refresh(it.getKey(), it.getValue(), reader);
                }
            }
        }
        return isCurrent;
    }

    /** Returns false if the entity is stale, and a refresh would drop a change or conceal a conflict. */
    private boolean refresh(Object entity, EntityEntry entry, Session reader) {
        EntityPersister persister = entry.getPersister();
        Type[] types = persister.getPropertyTypes();
        Object[] current = persister.getValues(entity);
        // A read-only entity has no snapshot.
        Object[] loaded = entry.getLoadedState() == null ? current : entry.getLoadedState();

        Map<Integer, @Nullable Object> changes = new HashMap<>();
        boolean isRefreshable = !ownersOfDirtyCollections.contains(entity);
        for (int i = 0; i < types.length; i++) {
            if (!isSame(types[i], loaded[i], current[i])) {
                changes.put(i, current[i]);
                // An enhanced entity would not track the restored value.
                isRefreshable &= !types[i].isCollectionType() && !(entity instanceof SelfDirtinessTracker);
            }
            // A refresh replaces these objects, so the method's changes to its argument would be dropped.
            boolean isReplaced = types[i].isCollectionType() || types[i].isComponentType();
            isRefreshable &= !(isReplaced && arguments.contains(current[i]));
        }

        Object row = reader.find(persister.getMappedClass(), entry.getId());
        if (row == null) {
            // A change to a managed entity fails at the flush, whereas one to a detached entity is dropped.
            boolean isUnused = isRefreshable && changes.isEmpty() && !arguments.contains(entity);
            if (isUnused) {
                session.detach(entity);
            }
            return isUnused;
        }
        Object[] stored = persister.getValues(Hibernate.unproxy(row));
        boolean isStale = false;
        for (int i = 0; i < types.length; i++) {
            boolean isUnchanged = types[i] instanceof CollectionType type
                    ? hasSameElements(type, loaded[i], stored[i])
                    : isSame(types[i], loaded[i], stored[i]);
            isStale |= !isUnchanged;
            isRefreshable &= isUnchanged || !changes.containsKey(i);
        }
        if (isStale && isRefreshable) {
            session.refresh(persister.getEntityName(), entity, new WithoutCascade(entity));
            changes.forEach((index, value) -> persister.setValue(entity, index, value));
        }
        return !isStale || isRefreshable;
    }

    private boolean isSame(Type type, @Nullable Object a, @Nullable Object b) {
        return a == b || a != UNFETCHED_PROPERTY && b != UNFETCHED_PROPERTY && type.isEqual(a, b, session.getFactory());
    }

    /** A false result for equal contents only causes a refresh. */
    private boolean hasSameElements(CollectionType type, @Nullable Object loaded, @Nullable Object stored) {
        if (!(loaded instanceof PersistentCollection<?> collection) || !collection.wasInitialized()) {
            return true;
        }
        Function<Object, Object> identity =
                type.getElementType(session.getFactory()).isEntityType()
                        ? session.getFactory().getPersistenceUnitUtil()::getIdentifier
                        : Function.identity();
        return contents(loaded, identity).equals(contents(stored, identity));
    }

    private static Object contents(@Nullable Object collection, Function<Object, Object> identity) {
        Function<Object, Object> element = it -> it == null ? null : identity.apply(it);
        if (collection instanceof Map<?, ?> map) {
            Map<Object, Object> contents = new HashMap<>();
            map.forEach((key, value) -> contents.put(key, element.apply(value)));
            return contents;
        } else if (collection instanceof Set<?> set) {
            return set.stream().map(element).collect(Collectors.toSet());
        }
        return collection instanceof Collection<?> list
                ? list.stream().map(element).toList()
                : new Object();
    }

    /** Reports every other entity as refreshed. A cascade would drop its changes, or fail if its row is deleted. */
    private record WithoutCascade(Object entity) implements RefreshContext {
        @Override
        public boolean add(Object other) {
            return other == entity;
        }

        @Override
        public boolean isEmpty() {
            return false;
        }
    }
}
