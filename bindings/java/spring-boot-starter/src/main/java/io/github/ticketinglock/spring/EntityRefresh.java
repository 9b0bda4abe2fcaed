package io.github.ticketinglock.spring;

import static org.hibernate.bytecode.enhance.spi.LazyPropertyInitializer.UNFETCHED_PROPERTY;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.hibernate.CacheMode;
import org.hibernate.Hibernate;
import org.hibernate.Session;
import org.hibernate.collection.spi.PersistentCollection;
import org.hibernate.engine.spi.CascadingActions;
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
    private final boolean hasStarted;
    private final Set<Object> arguments = identitySet();
    private final Set<Object> ownersOfDirtyCollections = identitySet();

    /** The classes of the entities that the caller has removed, but not flushed. */
    private final Set<Class<?>> removedTypes = new HashSet<>();

    /** The unused entities whose rows another holder has deleted. */
    private final Map<Object, EntityPersister> deleted = new IdentityHashMap<>();

    EntityRefresh(EventSource session, @Nullable Object[] arguments, boolean hasStarted) {
        this.session = session;
        this.hasStarted = hasStarted;
        for (Object argument : arguments) {
            if (argument != null) {
                this.arguments.add(unproxy(argument));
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
        List<Map.Entry<Object, EntityEntry>> entities = new ArrayList<>();
        for (Map.Entry<Object, EntityEntry> it : session.getPersistenceContext().reentrantSafeEntityEntries()) {
            EntityEntry entry = it.getValue();
            if (entry.getStatus().isDeletedOrGone()) {
                removedTypes.add(it.getKey().getClass());
            } else if (entry.isExistsInDatabase() && entry.getPersister().isMutable()) {
                entities.add(it);
            }
        }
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
        // A stale entity can still refer to a deleted one, and its flush would fail if that were detached.
        return isCurrent && detachDeleted();
    }

    /** Returns false if a cascade would also detach an entity that exists, and so drop the changes to it. */
    private boolean detachDeleted() {
        boolean isSafe = deleted.entrySet().stream()
                .flatMap(it -> detachedWith(it.getKey(), it.getValue()))
                .allMatch(deleted::containsKey);
        if (isSafe) {
            deleted.keySet().forEach(session::detach);
        }
        return isSafe;
    }

    private Stream<Object> detachedWith(Object entity, EntityPersister persister) {
        Object[] values = persister.getValues(entity);
        return IntStream.range(0, values.length)
                .filter(i -> persister.getPropertyCascadeStyles()[i].doCascade(CascadingActions.EVICT))
                .filter(i -> target(persister.getPropertyTypes()[i]).isEntityType())
                .mapToObj(i -> values[i])
                .filter(it -> it != null && it != UNFETCHED_PROPERTY && Hibernate.isInitialized(it))
                .map(it -> it instanceof Map<?, ?> map ? map.values() : it)
                .flatMap(it -> it instanceof Collection<?> elements ? elements.stream() : Stream.of(it))
                .map(EntityRefresh::unproxy);
    }

    /** Returns false if the entity is stale, and a refresh would drop a change or conceal a conflict. */
    private boolean refresh(Object entity, EntityEntry entry, Session reader) {
        EntityPersister persister = entry.getPersister();
        Type[] types = persister.getPropertyTypes();
        Object[] current = persister.getValues(entity);
        // A read-only entity has no snapshot.
        Object[] loaded = entry.getLoadedState() == null ? current : entry.getLoadedState();

        Map<Integer, @Nullable Object> changes = new HashMap<>();
        boolean isEnhanced = entity instanceof SelfDirtinessTracker;
        boolean isRefreshable = !hasStarted && !ownersOfDirtyCollections.contains(entity);
        for (int i = 0; i < types.length; i++) {
            if (!isSame(types[i], loaded[i], current[i])) {
                changes.put(i, current[i]);
                // An enhanced entity would not track the restored value. A change to an old version must fail.
                isRefreshable &= !types[i].isCollectionType() && !isEnhanced && !persister.isVersioned();
            }
            // A refresh loads the collection, and a cascade from that would persist a removed element again.
            isRefreshable &= !(types[i].isCollectionType()
                    && removedTypes.stream().anyMatch(target(types[i]).getReturnedClass()::isAssignableFrom));
            // A refresh replaces these objects, so the method's changes to its argument would be dropped.
            boolean isReplaced = types[i].isCollectionType() || types[i].isComponentType();
            isRefreshable &= !(isReplaced && arguments.contains(current[i]));
        }

        Object row = reader.find(persister.getMappedClass(), entry.getId());
        if (row == null) {
            // A change to a managed entity fails at the flush, whereas one to a detached entity is dropped.
            boolean isUnused = isRefreshable && changes.isEmpty() && !arguments.contains(entity);
            if (isUnused) {
                deleted.put(entity, persister);
            }
            return isUnused;
        }
        Object[] stored = persister.getValues(Hibernate.unproxy(row));
        Map<Integer, @Nullable Object> kept = new HashMap<>(changes);
        boolean isStale = false;
        for (int i = 0; i < types.length; i++) {
            boolean isUnchanged = types[i] instanceof CollectionType type
                    ? hasSameElements(type, loaded[i], stored[i])
                    : isSame(types[i], loaded[i], stored[i]);
            // A running method can refer to the objects that a refresh replaces, and rely on the version that it read.
            boolean canCopy = hasStarted && !persister.isVersioned() && !changes.containsKey(i);
            if (!isUnchanged && canCopy && isPlain(types[i], loaded[i]) && isPlain(types[i], stored[i])) {
                persister.setValue(entity, i, stored[i]);
                // The flush detects changes by comparison with this snapshot.
                loaded[i] = stored[i];
                continue;
            }
            isStale |= !isUnchanged;
            isRefreshable &= isUnchanged || !changes.containsKey(i);
            if (isUnchanged && !isEnhanced && types[i].isMutable() && !types[i].isAssociationType()) {
                // The caller can still change an embedded object or another mutable value through its own reference.
                kept.put(i, current[i]);
            }
        }
        if (isStale && isRefreshable) {
            session.refresh(persister.getEntityName(), entity, new WithoutCascade(entity));
            kept.forEach((index, value) -> persister.setValue(entity, index, value));
        }
        return !isStale || isRefreshable;
    }

    /** Returns whether the value is fetched and immutable, and belongs to no session. */
    private static boolean isPlain(Type type, @Nullable Object value) {
        return value != UNFETCHED_PROPERTY && !type.isMutable() && !type.isAssociationType() && !type.isComponentType();
    }

    /** Returns the element type of a collection, and any other type itself. */
    private Type target(Type type) {
        return type instanceof CollectionType collection ? collection.getElementType(session.getFactory()) : type;
    }

    private static Object unproxy(Object value) {
        return Hibernate.isInitialized(value) ? Hibernate.unproxy(value) : value;
    }

    private static Set<Object> identitySet() {
        return Collections.newSetFromMap(new IdentityHashMap<>());
    }

    private boolean isSame(Type type, @Nullable Object a, @Nullable Object b) {
        return a == b || a != UNFETCHED_PROPERTY && b != UNFETCHED_PROPERTY && type.isEqual(a, b, session.getFactory());
    }

    /** A false result for equal contents only causes a refresh. */
    private boolean hasSameElements(CollectionType type, @Nullable Object loaded, @Nullable Object stored) {
        if (!(loaded instanceof PersistentCollection<?> collection) || !collection.wasInitialized()) {
            return true;
        }
        Function<Object, Object> identity = target(type).isEntityType()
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
