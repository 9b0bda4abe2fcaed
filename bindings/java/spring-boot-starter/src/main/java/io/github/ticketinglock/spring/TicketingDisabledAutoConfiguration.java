package io.github.ticketinglock.spring;

import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Role;

/** Lets {@link CurrentLock} report that the starter is disabled. An invented token would corrupt a fence. */
@AutoConfiguration
@ConditionalOnProperty(name = "ticketing.enabled", havingValue = "false")
final class TicketingDisabledAutoConfiguration {
    TicketingDisabledAutoConfiguration() {}

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor ticketingDisabledAdvisor() {
        return new DefaultPointcutAdvisor(
                LockedConfiguration.POINTCUT, (MethodInterceptor) CurrentLock::proceedWithoutLock);
    }
}
