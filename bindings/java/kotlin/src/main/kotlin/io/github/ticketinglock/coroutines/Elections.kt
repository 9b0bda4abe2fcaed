package io.github.ticketinglock.coroutines

import io.github.ticketinglock.CampaignOptions
import io.github.ticketinglock.Leader
import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import kotlin.jvm.optionals.getOrNull
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.future.await

/**
 * Waits to become the leader of the election [name], publishes [value], runs [block], and resigns once the block and
 * its children have completed. The lease is auto-renewed. As in [withLock], a loss cancels the block.
 *
 * @throws TicketException if the campaign failed, or with a [reason][TicketException.lossReason] after a loss
 */
public suspend fun <T> TicketBroker.campaign(
    name: String,
    value: String,
    options: CampaignOptions = CampaignOptions.defaults(),
    block: suspend CoroutineScope.(Ticket) -> T,
): T = campaignAsync(name, value, options).withLock(block)

/**
 * Returns a cold flow of the leader of the election [name]: the current one, and then each change. Null means that
 * there is no leader. A slow collector skips leaders that have already been replaced.
 *
 * The flow never completes normally. It fails with a [TicketException], for example when the client is closed.
 */
public fun TicketBroker.watchFlow(name: String): Flow<Leader?> = flow {
    watch(name).use { while (true) emit(it.nextAsync().await().getOrNull()) }
}
