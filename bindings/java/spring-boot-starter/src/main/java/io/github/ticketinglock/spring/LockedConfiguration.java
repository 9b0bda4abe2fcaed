package io.github.ticketinglock.spring;

import org.springframework.aop.Advisor;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.context.annotation.Role;
import org.springframework.core.Ordered;
import org.springframework.core.type.AnnotationMetadata;

/** Enables {@link Locked}. */
@Configuration(proxyBeanMethods = false)
@Import(LockedConfiguration.ProxyRegistrar.class)
class LockedConfiguration {
    @Bean
    static LockedMethods ticketingLockedMethods(ConfigurableListableBeanFactory beans) {
        return new LockedMethods(beans);
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor ticketingLockedAdvisor(BeanFactory beans) {
        AnnotationMatchingPointcut pointcut = new AnnotationMatchingPointcut(null, Locked.class, true);
        DefaultPointcutAdvisor advisor = new DefaultPointcutAdvisor(pointcut, new LockedInterceptor(beans));
        // Outside @Transactional, so that a waiter occupies no connection and reads no snapshot before the grant.
        advisor.setOrder(Ordered.LOWEST_PRECEDENCE - 1);
        return advisor;
    }

    /** Without this, {@code spring.aop.auto=false} would silently disable the locks. */
    static class ProxyRegistrar implements ImportBeanDefinitionRegistrar {
        @Override
        public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
            AopConfigUtils.registerAutoProxyCreatorIfNecessary(registry);
        }
    }
}
