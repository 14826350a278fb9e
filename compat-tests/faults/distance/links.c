/* Routes IPv4 packets between TUN devices, and delays, queues and drops them as real links do.
 *
 *   links CONTROL TUN...
 *
 * The address of host N ends in N+1. A packet crosses the sender's uplink, the distance, and the receiver's downlink. */
#include "emulator.h"

#include <linux/virtio_net.h>

#define MAX_HOSTS 8
#define MAX_PACKETS (1 << 18)
/* IPv4, and TCP with timestamps. */
#define HEADER_BYTES 52

enum direction { UP, DOWN };

/* Must match `LinkControl` in network.py. */
struct link {
    int64_t bits_per_second, max_queue_time, loss_ppm, sent, received, delay_to[MAX_HOSTS];
};

struct packet {
    int64_t due, number;
    int to, length, wire_bytes, is_last_hop;
    unsigned char bytes[];
};

/* The packets in flight, as a binary heap with the earliest first. */
static struct packet *heap[MAX_PACKETS];
static int queued;

static int is_before(struct packet *a, struct packet *b) {
    return a->due != b->due ? a->due < b->due : a->number < b->number;
}

static void push(struct packet *packet) {
    int at = queued++;
    for (; at && is_before(packet, heap[(at - 1) / 2]); at = (at - 1) / 2) heap[at] = heap[(at - 1) / 2];
    heap[at] = packet;
}

static struct packet *pop(void) {
    struct packet *first = heap[0], *last = heap[--queued];
    int at = 0;
    for (int child; (child = 2 * at + 1) < queued; at = child) {
        if (child + 1 < queued && is_before(heap[child + 1], heap[child])) child++;
        if (!is_before(heap[child], last)) break;
        heap[at] = heap[child];
    }
    heap[at] = last;
    return first;
}

/* Sends a packet through one direction of a host's link: a FIFO that drops at its tail. */
static void cross(volatile struct link *links, int host, enum direction direction, struct packet *packet) {
    static int64_t busy_until[MAX_HOSTS][2];
    volatile struct link *link = &links[host];
    int64_t rate = link->bits_per_second, *busy = &busy_until[host][direction];
    if (*busy < packet->due || !rate) *busy = packet->due;
    int is_full = *busy - packet->due > link->max_queue_time || queued == MAX_PACKETS;
    if (is_full || (direction == UP && random() % 1000000 < link->loss_ppm)) {
        free(packet);
        return;
    }
    if (rate) *busy += packet->wire_bytes * 8 * SECOND / rate;
    *(direction == UP ? &link->sent : &link->received) += packet->wire_bytes;
    packet->due = *busy + (direction == UP ? link->delay_to[packet->to] : 0);
    packet->is_last_hop = direction == DOWN;
    push(packet);
}

static void read_packets(volatile struct link *links, int hosts, int from, int tun) {
    static union {
        struct virtio_net_hdr header;
        unsigned char bytes[1 << 17];
    } in;
    static int64_t number;
    for (int length; (length = read(tun, &in, sizeof in)) > 0;) {
        unsigned char *ip = in.bytes + sizeof in.header;
        int to = ip[19] - 1, wire_bytes = length - sizeof in.header;
        if (ip[0] >> 4 != 4 || to < 0 || to >= hosts) continue;
        /* With segmentation offload, one packet stands for several, each with its own headers. */
        if (in.header.gso_size) wire_bytes += (wire_bytes - HEADER_BYTES - 1) / in.header.gso_size * HEADER_BYTES;
        struct packet *packet = malloc(sizeof *packet + length);
        *packet = (struct packet){now(), number++, to, length, wire_bytes, 0};
        memcpy(packet->bytes, &in, length);
        cross(links, from, UP, packet);
    }
}

static void forward_due_packets(volatile struct link *links, struct pollfd *tuns) {
    while (queued && heap[0]->due <= now()) {
        struct packet *packet = pop();
        if (packet->is_last_hop) {
            if (write(tuns[packet->to].fd, packet->bytes, packet->length) < 0) perror("links: a packet is lost");
            free(packet);
        } else {
            cross(links, packet->to, DOWN, packet);
        }
    }
}

int main(int argc, char **argv) {
    int hosts = argc - 2;
    if (hosts < 1 || hosts > MAX_HOSTS) return 2;
    volatile struct link *links = map(hosts * sizeof *links, MAP_SHARED, atoi(argv[1]));
    struct pollfd fds[MAX_HOSTS + 1] = {{STDIN_FILENO, POLLIN, 0}}, *tuns = fds + 1;
    for (int host = 0; host < hosts; host++) tuns[host] = (struct pollfd){atoi(argv[host + 2]), POLLIN, 0};
    for (;;) {
        /* Waking at most every 0.2 ms saves CPU time. */
        wait_for(fds, 1, SECOND / 5000);
        wait_for(fds, hosts + 1, queued ? heap[0]->due - now() : SECOND);
        for (int host = 0; host < hosts; host++)
            if (tuns[host].revents) read_packets(links, hosts, host, tuns[host].fd);
        forward_due_packets(links, tuns);
    }
}
