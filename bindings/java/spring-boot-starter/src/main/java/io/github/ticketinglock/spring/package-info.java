/**
 * Locked methods, adapters for ShedLock and Spring Integration, and their Spring Boot auto-configuration.
 *
 * <p>The application starts even if the cluster is unreachable. For client settings that have no property, define a
 * {@link io.github.ticketinglock.spring.TicketBrokerCustomizer} bean. Without Spring Boot, construct the adapters
 * yourself; their constructors also accept a key prefix.
 *
 * <h2>Shutdown</h2>
 *
 * <p>Each wait lasts up to {@code spring.lifecycle.timeout-per-shutdown-phase}. The waits add up for a block that hangs
 * or calls {@code System.exit}.
 *
 * <ol>
 *   <li>Spring waits for requests and the jobs of its executors. Their locks stay renewed.
 *   <li>Running blocks get a stop request, and Spring waits for them.
 *   <li>Spring destroys the beans. Make an {@code Elector} a bean that depends on the database, so that it stops first.
 *   <li>The client closes, and waits for the remaining work. Work that outlasts this wait loses its lock. Your own
 *       {@code TicketBroker} beans keep their {@code drainTimeout}.
 * </ol>
 *
 * <p>Step 1 does not wait for plain threads, a plain {@code ExecutorService}, or Spring's executors for virtual
 * threads. Their blocks can still finish in step 2, but {@code checkHeld()} then throws. To stop only for a loss, check
 * {@code lossReason()}.
 *
 * <p>The starter omits step 2 if an executor stops later, so that its jobs can finish. All blocks then get their stop
 * request in step 4, <b>after the database has closed</b>. This applies with:
 *
 * <ul>
 *   <li>{@code spring.task.execution.shutdown.await-termination}, or its counterpart for scheduling;
 *   <li>{@code spring.quartz.wait-for-jobs-to-complete-on-shutdown};
 *   <li>a pool with {@code waitForTasksToCompleteOnShutdown}, {@code acceptTasksAfterContextClose} or a lower phase,
 *       such as those of STOMP messaging.
 * </ul>
 *
 * <p>The starter cannot detect other schedulers that wait for their jobs when they are destroyed, such as a Quartz
 * {@code SchedulerFactoryBean} that you configure in code. For those, set {@code ticketing.stop-before-destroy=false}.
 */
@NullMarked
package io.github.ticketinglock.spring;

import org.jspecify.annotations.NullMarked;
