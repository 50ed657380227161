// Latency for kernels without netem: `delay DEVICE MICROSECONDS` creates a TUN device that reflects each IPv4 packet
// after that time. It prints a line once the device exists, and ends with its parent.
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/ip.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/select.h>
#include <time.h>
#include <unistd.h>

enum { MAX_IN_FLIGHT = 1024, MTU = 1500, MICROS_PER_SECOND = 1000000 };

struct packet {
    int64_t due_us;
    ssize_t length;
    union {
        struct iphdr header;
        char bytes[MTU];
    };
};

static struct packet in_flight[MAX_IN_FLIGHT];
static uint64_t received;
static uint64_t delivered;

static int64_t now_us(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * MICROS_PER_SECOND + time.tv_nsec / 1000;
}

static int create_device(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    int device = open("/dev/net/tun", O_RDWR);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) err(1, "cannot create a TUN device");
    return device;
}

// Returns the time until the next packet is due.
static int64_t deliver_due(int device) {
    for (; delivered < received; delivered++) {
        struct packet *packet = &in_flight[delivered % MAX_IN_FLIGHT];
        int64_t wait_us = packet->due_us - now_us();
        if (wait_us > 0) return wait_us;
        if (write(device, packet->bytes, packet->length) < 0) err(1, "cannot deliver a packet");
    }
    return MICROS_PER_SECOND;
}

static void receive(int device, int64_t delay_us) {
    struct packet *packet = &in_flight[received % MAX_IN_FLIGHT];
    packet->length = read(device, packet->bytes, MTU);
    if (packet->length < 0) err(1, "cannot receive a packet");
    if (packet->header.version != 4) return;
    // Swapping the addresses changes no checksum.
    uint32_t sender = packet->header.saddr;
    packet->header.saddr = packet->header.daddr;
    packet->header.daddr = sender;
    packet->due_us = now_us() + delay_us;
    received++;
}

int main(int count, char **arguments) {
    if (count != 3) errx(2, "usage: delay DEVICE MICROSECONDS");
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    prctl(PR_SET_TIMERSLACK, 1);
    int device = create_device(arguments[1]);
    int64_t delay_us = atoll(arguments[2]);
    dprintf(STDOUT_FILENO, "ready\n");
    for (;;) {
        int64_t wait_us = deliver_due(device);
        struct timeval timeout = {wait_us / MICROS_PER_SECOND, wait_us % MICROS_PER_SECOND};
        fd_set readable;
        FD_ZERO(&readable);
        if (received - delivered < MAX_IN_FLIGHT) FD_SET(device, &readable);
        if (select(device + 1, &readable, NULL, NULL, &timeout) > 0) receive(device, delay_us);
    }
}
