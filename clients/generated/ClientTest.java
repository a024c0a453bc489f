import com.fasterxml.jackson.databind.DeserializationFeature;
import java.math.BigDecimal;
import java.util.*;
import org.openapitools.client.*;
import org.openapitools.client.api.*;
import org.openapitools.client.api.AccessApi.*;
import org.openapitools.client.api.ConsumersApi.*;
import org.openapitools.client.api.MessagesApi.*;
import org.openapitools.client.api.ServicesApi.*;
import org.openapitools.client.api.TopicsApi.*;
import org.openapitools.client.api.TransactionsApi.*;
import org.openapitools.client.model.*;

/** Runs the generated client against an empty hub. The argument is the URL of a receiver. */
public class ClientTest {
    static final ApiClient CLIENT = connect();
    static final MessagesApi MESSAGES = new MessagesApi(CLIENT);
    static final ServicesApi SERVICES = new ServicesApi(CLIENT);

    public static void main(String[] args) throws Exception {
        aRuleForSendersLeavesSubscribersAlone();
        registeringAnAddressKeepsTheSettings(args[0]);
        aPatchChangesOnlyWhatItNames();
        contentKeepsItsDigits();
        aRepeatSaysSo();
        aRefusedItemOfABatchIsAProblem();
        eachSuccessHasItsFields();
        laterFieldsAndValuesAreRead();
        aWatchReturns();
    }

    static void aRuleForSendersLeavesSubscribersAlone() throws Exception {
        new TopicsApi(CLIENT).createTopic(APICreateTopicRequest.newBuilder().name("orders").build());
        var rule = new AccessRule().addSendersItem(new AllowedSender().service("shop"));
        var put = APIPutTopicAccessRequest.newBuilder().name("orders").accessRule(rule).build();

        var stored = new AccessApi(CLIENT).putTopicAccess(put);
        expect(null, stored.getSubscribers());
        expect(null, stored.getSenders().get(0).getMessageTypes());

        rule.setSubscribers(List.of());
        expect(List.of(), new AccessApi(CLIENT).putTopicAccess(put).getSubscribers());
    }

    static void registeringAnAddressKeepsTheSettings(String url) throws Exception {
        var delivery = new DeliveryInput().path("/in").timeoutMs(1234).ratePerSecond(7);
        register(new RegistrationInput().name("mail").url(url).delivery(delivery));
        register(new RegistrationInput().name("mail").url(url));

        var kept = SERVICES.getService(APIGetServiceRequest.newBuilder().name("mail").build()).getDelivery();
        expect("/in", kept.getPath());
        expect(1234, kept.getTimeoutMs());
        expect(7, kept.getRatePerSecond());
    }

    static void aPatchChangesOnlyWhatItNames() throws Exception {
        var patch = APIPatchServiceRequest.newBuilder().name(pullService("patched"));
        var first = new ServiceSettingsInput().version("1").retry(new RetryInput().baseMs(5));
        SERVICES.patchService(patch.serviceSettingsInput(first).build());

        var second = new ServiceSettingsInput().retry(new RetryInput().maxRetries(3)).delivery(new DeliveryInput());
        var owners = SERVICES.patchService(patch.serviceSettingsInput(second).build()).getService().getOwners();
        expect(Set.of("delivery.mode", "retry.base_ms", "retry.max_retries", "version"), owners.keySet());
    }

    static void contentKeepsItsDigits() throws Exception {
        var content = List.of(9007199254740993L, new BigDecimal("0.12345678901234567891"));
        var message = message(pullService("digits")).content(content);
        var sent = MESSAGES.sendMessage(APISendMessageRequest.newBuilder().messageInput(message).build());
        expect(MessageStatus.PENDING, sent.getStatus());

        var consumers = new ConsumersApi(CLIENT);
        var receive = APIReceiveMessagesRequest.newBuilder().name("digits").receiveInput(new ReceiveInput().waitSeconds(20));
        expect(content, consumers.receiveMessages(receive.build()).getMessages().get(0).getContent());

        var acked = consumers.ackMessage(APIAckMessageRequest.newBuilder().id(sent.getId()).build());
        expect(MessageStatus.DELIVERED, acked.getStatus());
    }

    static void aRepeatSaysSo() throws Exception {
        var send = APISendMessageRequest.newBuilder().messageInput(message(pullService("repeat"))).idempotencyKey("1").build();
        MESSAGES.sendMessage(send);
        expect(List.of("true"), MESSAGES.sendMessageWithHttpInfo(send).getHeaders().get("Idempotent-Replayed"));
    }

    static void aRefusedItemOfABatchIsAProblem() throws Exception {
        var batch = new BatchInput().messages(List.of(message(pullService("batch")), message("nobody")));
        var request = APISendMessagesRequest.newBuilder().batchInput(batch).atomic(false).build();
        var results = MESSAGES.sendMessages(request).getResults();

        expect(AcceptedView.class, results.get(0).getActualInstance().getClass());
        expect(APIProblem.class, results.get(1).getActualInstance().getClass());
    }

    static void eachSuccessHasItsFields() throws Exception {
        var begun = new TransactionsApi(CLIENT).beginTransaction(APIBeginTransactionRequest.newBuilder().build());
        expect(TransactionStatus.ACTIVE, begun.getStatus());
        Objects.requireNonNull(begun.getExpiresAt());

        var job = new JobInput().action(JobAction.CANCEL).filter(new JobFilter().service(pullService("job"))).reason("test");
        var start = APIStartMessageJobRequest.newBuilder().jobInput(job).build();
        expect(JobAction.CANCEL, MESSAGES.startMessageJob(start).getAction());

        job.setDryRun(true);
        expect(false, MESSAGES.startMessageJob(start).getMore());
    }

    static void laterFieldsAndValuesAreRead() throws Exception {
        var later = CLIENT.getObjectMapper().readValue("{\"status\": \"later\", \"later\": 1}", LeaseView.class);
        expect(MessageStatus.UNKNOWN_DEFAULT_OPEN_API, later.getStatus());
    }

    static void aWatchReturns() throws Exception {
        Objects.requireNonNull(SERVICES.watchServices(APIWatchServicesRequest.newBuilder().build()).getIndex());
    }

    static ApiClient connect() {
        // The block of docs/clients.md.
        return client;
    }

    static void register(RegistrationInput input) throws ApiException {
        SERVICES.registerService(APIRegisterServiceRequest.newBuilder().registrationInput(input).build());
    }

    static String pullService(String name) throws ApiException {
        register(new RegistrationInput().name(name).delivery(new DeliveryInput().mode(DeliveryMode.PULL)));
        return name;
    }

    static MessageInput message(String target) {
        return new MessageInput().senderService("shop").targetService(target).messageType("test").content(1);
    }

    static void expect(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) throw new AssertionError("expected " + expected + ", but got " + actual);
    }
}
