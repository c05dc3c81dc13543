// The buyers of `qiang-load compare` for TigerBeetle. qiang-load compiles and runs this program, and evaluates the
// lines that it prints. It is a program of its own because Rust could call the client library only with `unsafe`.
//
//   buyers LIBRARY check
//   buyers LIBRARY buy  ADDRESSES ITEM UNITS SESSIONS CALLERS BATCH TIMEOUT_S POSTS DURATION_US ORDERS
//   buyers LIBRARY list ADDRESSES ITEM
//
// Invariant: a request is printed only if TigerBeetle created all its transfers. Any other result ends the program.
#include <dlfcn.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

// The parts of the binary interface of TigerBeetle 0.17 that a purchase needs.
typedef unsigned __int128 u128;
struct account {
    u128 id, debits_pending, debits_posted, credits_pending, credits_posted;
    uint8_t unused[32];
    uint32_t ledger;
    uint16_t code, flags;
    uint64_t time;
};
struct transfer {
    u128 id, from, to, units, pending_id;
    uint8_t unused[28];
    uint32_t timeout_s, ledger;
    uint16_t code, flags;
    uint64_t time;
};
struct query {
    u128 account;
    uint8_t unused[88];
    uint64_t time_min, time_max;
    uint32_t limit, flags;
};
struct result {
    uint64_t time;
    uint32_t status, unused;
};
struct session {
    uint64_t internal[4];
};
struct packet {
    void *caller, *events;
    uint32_t bytes;
    uint16_t unused;
    uint8_t operation, status, internal[64];
};
enum { READ_ACCOUNTS = 140, READ_TRANSFERS = 142, CREATE_ACCOUNTS = 146, CREATE_TRANSFERS = 147 };
enum { NO_OVERDRAFT = 2, PENDING = 2, POST = 4, ONLY_DEBITS = 1 };
enum { OVERDRAWN = 54, EVENTS_MAX = 8189 };
#define CREATED UINT32_MAX
typedef void on_reply_fn(uintptr_t, struct packet *, uint64_t, const uint8_t *, uint32_t);
static int (*open_session)(struct session *, const uint8_t *cluster, const char *, uint32_t, uintptr_t, on_reply_fn *);
static int (*submit)(struct session *, struct packet *);

// The exit codes. qiang-load reports the second one as a usage error.
enum { FAILED = 1, WRONG_LIBRARY = 2 };

// The client library retries for ever, so the program has the same timeout as the load for the other systems.
enum { REPLY_TIMEOUT_S = 30 };

// A transfer's id is the time in milliseconds, a sequence number and the order number. The last two have these bits.
enum { NUMBER_BITS = 40 };

// One caller has one request in flight, like one connection to qiang.
struct caller {
    struct packet packet;
    struct session *session;
    struct caller *next;
    struct transfer *transfers;
    void *reply;
    uint32_t reply_bytes, reply_bytes_max, count;
    uint64_t first_order, sent_us, answered_us;
    bool is_posting;
};

static struct caller *answered, **answered_end = &answered;
static pthread_mutex_t answered_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t has_answered = PTHREAD_COND_INITIALIZER;

// The library's threads are still running, so the program ends with `_exit`.
__attribute__((noreturn, format(printf, 2, 3))) static void fail(int code, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    va_end(arguments);
    _exit(code);
}

static void *allocate(size_t count, size_t size) {
    void *memory = calloc(count, size);
    if (!memory) fail(FAILED, "out of memory");
    return memory;
}

static uint64_t clock_us(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return (uint64_t)time.tv_sec * 1000000 + (uint64_t)time.tv_nsec / 1000;
}

static uint64_t number(const char *text) { return strtoull(text, NULL, 10); }

static void load_library(const char *path) {
    void *library = dlopen(path, RTLD_NOW);
    if (!library) fail(WRONG_LIBRARY, "%s", dlerror());
    open_session = dlsym(library, "tb_client_init");
    submit = dlsym(library, "tb_client_submit");
    if (!open_session || !submit) fail(WRONG_LIBRARY, "it is not TigerBeetle's client library");
    // In libraries without this function, the two above may have other parameters.
    if (!dlsym(library, "tb_client_init_parameters")) fail(WRONG_LIBRARY, "it is older than 0.17");
}

// Runs on the session's thread. That thread must not submit requests, so the main thread sends the next one.
static void on_reply(uintptr_t context, struct packet *packet, uint64_t time, const uint8_t *reply, uint32_t bytes) {
    (void)context, (void)time;
    struct caller *caller = packet->caller;
    switch (packet->status) {
    case 0: break;
    case 3: fail(WRONG_LIBRARY, "it is too old for the server");
    case 4: fail(WRONG_LIBRARY, "it is newer than the server");
    case 6: fail(WRONG_LIBRARY, "it does not have the operations of 0.17");
    default: fail(FAILED, "a request failed with packet status %u", packet->status);
    }
    if (bytes > caller->reply_bytes_max) fail(WRONG_LIBRARY, "its replies do not have the format of 0.17");
    if (bytes) memcpy(caller->reply, reply, bytes);
    caller->reply_bytes = bytes;
    caller->answered_us = clock_us(CLOCK_MONOTONIC);
    caller->next = NULL;
    pthread_mutex_lock(&answered_lock);
    *answered_end = caller;
    answered_end = &caller->next;
    pthread_cond_signal(&has_answered);
    pthread_mutex_unlock(&answered_lock);
}

// Waits for a reply, and returns the list of all callers that have one.
static struct caller *take_answered(void) {
    struct timespec deadline = {.tv_sec = time(NULL) + REPLY_TIMEOUT_S};
    pthread_mutex_lock(&answered_lock);
    while (!answered) {
        if (pthread_cond_timedwait(&has_answered, &answered_lock, &deadline) && !answered)
            fail(FAILED, "no reply within %d s", REPLY_TIMEOUT_S);
    }
    struct caller *callers = answered;
    answered = NULL;
    answered_end = &answered;
    pthread_mutex_unlock(&answered_lock);
    return callers;
}

static void send_request(struct caller *caller, uint8_t operation, void *events, uint32_t bytes) {
    caller->packet = (struct packet){.caller = caller, .events = events, .bytes = bytes, .operation = operation};
    if (submit(caller->session, &caller->packet)) fail(FAILED, "the session was evicted; check the versions");
}

// Sends a request while no other is in flight, and returns the size of its reply.
static uint32_t call(struct session *session, uint8_t operation, void *events, uint32_t bytes, void *reply,
                     uint32_t reply_bytes_max) {
    struct caller caller = {.session = session, .reply = reply, .reply_bytes_max = reply_bytes_max};
    send_request(&caller, operation, events, bytes);
    return take_answered()->reply_bytes;
}

// Opens a session and reads the item's account, so that the session is registered when the clock starts.
static struct session *connect_to(const char *addresses, u128 item, struct account *stock) {
    static const uint8_t cluster[16] = {0};
    struct session *session = allocate(1, sizeof *session);
    int status = open_session(session, cluster, addresses, strlen(addresses), 0, on_reply);
    if (status) fail(FAILED, "cannot open a session: status %d", status);
    call(session, READ_ACCOUNTS, &item, sizeof item, stock, sizeof *stock);
    return session;
}

static void require_status(const struct result *results, uint32_t bytes, uint32_t count, uint32_t status) {
    if (bytes != count * sizeof *results) fail(WRONG_LIBRARY, "its replies do not have the format of 0.17");
    for (uint32_t index = 0; index < count; index++) {
        if (results[index].status != status)
            fail(FAILED, "an account or a transfer got the status %u instead of %u", results[index].status, status);
    }
}

// Ids ascend, even if the machine's clock is set back.
static u128 next_id(uint64_t now_us, uint64_t order) {
    static uint64_t epoch_us, sequence;
    if (!epoch_us) epoch_us = clock_us(CLOCK_REALTIME) - now_us;
    return (((u128)((epoch_us + now_us) / 1000) << NUMBER_BITS | ++sequence) << NUMBER_BITS) | order;
}

static uint64_t order_of(u128 id) { return id & ((UINT64_C(1) << NUMBER_BITS) - 1); }

// The account `item` holds the stock. The next one gets the sold units, and the one after it is the supplier.
static void create_stock(struct session *session, u128 item, uint64_t units) {
    struct account accounts[3];
    struct result results[3];
    for (int index = 0; index < 3; index++)
        accounts[index] = (struct account){.id = item + index, .ledger = 1, .code = 1};
    accounts[0].flags = NO_OVERDRAFT;
    uint32_t bytes = call(session, CREATE_ACCOUNTS, accounts, sizeof accounts, results, sizeof results);
    require_status(results, bytes, 3, CREATED);

    // The stock outlasts the run, so only the second transfer shows that TigerBeetle enforces it.
    uint64_t now_us = clock_us(CLOCK_MONOTONIC);
    struct transfer transfers[2] = {
        {.from = item + 2, .to = item, .units = units, .ledger = 1, .code = 1},
        {.from = item, .to = item + 1, .units = units + 1, .ledger = 1, .code = 1, .flags = PENDING},
    };
    for (int index = 0; index < 2; index++) {
        transfers[index].id = next_id(now_us, 0);
        bytes = call(session, CREATE_TRANSFERS, &transfers[index], sizeof *transfers, results, sizeof results);
        require_status(results, bytes, 1, index == 0 ? CREATED : OVERDRAWN);
    }
}

struct load {
    struct transfer reserve;
    uint64_t batch, orders_begun, orders_max, until_us;
    bool has_posts;
};

// Sends the posts of the caller's last reserves, or else new reserves. Returns false if the caller is done.
static bool send_next(struct load *load, struct caller *caller) {
    uint64_t now_us = clock_us(CLOCK_MONOTONIC);
    caller->is_posting = load->has_posts && caller->count > 0 && !caller->is_posting;
    if (!caller->is_posting) {
        uint64_t left = load->orders_max - load->orders_begun;
        if (left == 0 || now_us >= load->until_us) return false;
        caller->first_order = load->orders_begun;
        caller->count = left < load->batch ? left : load->batch;
        load->orders_begun += caller->count;
    }
    for (uint32_t index = 0; index < caller->count; index++) {
        struct transfer *transfer = &caller->transfers[index];
        struct transfer post = {.pending_id = transfer->id, .units = 1, .flags = POST};
        *transfer = caller->is_posting ? post : load->reserve;
        transfer->id = next_id(now_us, caller->first_order + index);
    }
    caller->sent_us = now_us;
    send_request(caller, CREATE_TRANSFERS, caller->transfers, caller->count * sizeof *caller->transfers);
    return true;
}

// Prints `reserve|post FIRST_ORDER COUNT SENT_US ANSWERED_US` for each request. Times count from the first request.
static void buy(char **arguments) {
    u128 item = number(arguments[1]);
    uint64_t session_count = number(arguments[3]), caller_count = number(arguments[4]);
    struct load load = {
        .reserve = {.from = item, .to = item + 1, .units = 1, .ledger = 1, .code = 1, .flags = PENDING,
                    .timeout_s = number(arguments[6])},
        .batch = number(arguments[5]),
        .has_posts = number(arguments[7]),
        .orders_max = number(arguments[9]),
    };
    struct account stock;
    struct caller *callers = allocate(caller_count, sizeof *callers);
    for (uint64_t index = 0; index < caller_count; index++) {
        callers[index] = (struct caller){
            .session = index < session_count ? connect_to(arguments[0], item, &stock)
                                             : callers[index % session_count].session,
            .transfers = allocate(load.batch, sizeof(struct transfer)),
            .reply = allocate(load.batch, sizeof(struct result)),
            .reply_bytes_max = load.batch * sizeof(struct result),
        };
    }
    create_stock(callers[0].session, item, number(arguments[2]));

    uint64_t start_us = clock_us(CLOCK_MONOTONIC), in_flight = 0;
    load.until_us = start_us + number(arguments[8]);
    for (uint64_t index = 0; index < caller_count; index++) in_flight += send_next(&load, &callers[index]);
    while (in_flight > 0) {
        for (struct caller *caller = take_answered(), *next; caller; caller = next) {
            next = caller->next;
            require_status(caller->reply, caller->reply_bytes, caller->count, CREATED);
            printf("%s %" PRIu64 " %u %" PRIu64 " %" PRIu64 "\n", caller->is_posting ? "post" : "reserve",
                   caller->first_order, caller->count, caller->sent_us - start_us, caller->answered_us - start_us);
            in_flight -= !send_next(&load, caller);
        }
    }
}

// Prints `reserve|post|other ORDER UNITS` for each stored debit of the item, and then `stock SUPPLIED HELD SOLD`.
static void list(char **arguments) {
    struct account stock = {0};
    struct query query = {.account = number(arguments[1]), .limit = EVENTS_MAX, .flags = ONLY_DEBITS};
    struct session *session = connect_to(arguments[0], query.account, &stock);
    struct transfer *page = allocate(EVENTS_MAX, sizeof *page);
    uint32_t bytes;
    while ((bytes = call(session, READ_TRANSFERS, &query, sizeof query, page, EVENTS_MAX * sizeof *page))) {
        for (struct transfer *transfer = page; transfer < page + bytes / sizeof *page; transfer++) {
            bool is_post = transfer->flags == POST;
            printf("%s %" PRIu64 " %" PRIu64 "\n", is_post ? "post" : transfer->flags == PENDING ? "reserve" : "other",
                   order_of(is_post ? transfer->pending_id : transfer->id), (uint64_t)transfer->units);
            query.time_min = transfer->time + 1;
        }
    }
    printf("stock %" PRIu64 " %" PRIu64 " %" PRIu64 "\n", (uint64_t)stock.credits_posted,
           (uint64_t)stock.debits_pending, (uint64_t)stock.debits_posted);
}

int main(int count, char **arguments) {
    if (count < 3) fail(FAILED, "the library and a command are missing");
    load_library(arguments[1]);
    if (count == 13 && !strcmp(arguments[2], "buy")) buy(arguments + 3);
    else if (count == 5 && !strcmp(arguments[2], "list")) list(arguments + 3);
    else if (strcmp(arguments[2], "check")) fail(FAILED, "invalid arguments");
    _exit(fflush(stdout) ? FAILED : 0);
}
