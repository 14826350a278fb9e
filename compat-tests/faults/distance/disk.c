/* Serves one file from memory through FUSE, to back a loop device.
 *
 *   disk CONTROL FUSE
 *
 * Like a disk with a write cache, it handles one request at a time, and only flushes and reads that seek take time. */
#include "emulator.h"

#include <errno.h>
#include <linux/fuse.h>
#include <sys/stat.h>
#include <sys/uio.h>

#define MAX_WRITE (1 << 20)

/* Must match `DiskControl` in disk.py. */
struct disk {
    int64_t size, flush_time, seek_time, hung_until, flushes;
};

/* Returns when the file is unmounted. fds[1] is the FUSE device. */
static void serve(volatile struct disk *disk, struct pollfd *fds) {
    static union {
        struct fuse_in_header header;
        char bytes[MAX_WRITE + 8192];
    } in;
    char *data = map(disk->size, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1);
    for (uint64_t head_position = 0;;) {
        wait_for(fds, 2, SECOND);
        if (read(fds[1].fd, &in, sizeof in) < 0) {
            if (errno == ENODEV) return;
            continue;
        }
        union {
            struct fuse_init_out init;
            struct fuse_attr_out attr;
            struct fuse_open_out open;
            struct fuse_write_out write;
            struct fuse_statfs_out statfs;
        } out;
        memset(&out, 0, sizeof out);
        struct fuse_out_header header = {.unique = in.header.unique};
        struct iovec reply[2] = {{&header, sizeof header}, {&out, 0}};
        /* A read has its offset and size in the same positions as a write. */
        struct fuse_write_in *io = (void *)(&in.header + 1);
        int opcode = in.header.opcode, is_io = opcode == FUSE_READ || opcode == FUSE_WRITE || opcode == FUSE_FSYNC;
        while (is_io && now() < disk->hung_until) wait_for(fds, 1, SECOND / 50);
        switch (opcode) {
        case FUSE_INIT:
            out.init = (struct fuse_init_out){7, 31, .flags = FUSE_BIG_WRITES | FUSE_MAX_PAGES, .max_write = MAX_WRITE, .max_pages = 256};
            reply[1].iov_len = sizeof out.init;
            break;
        case FUSE_GETATTR:
            out.attr = (struct fuse_attr_out){.attr_valid = 86400, .attr = {.ino = 1, .size = disk->size, .mode = S_IFREG | 0600, .nlink = 1}};
            reply[1].iov_len = sizeof out.attr;
            break;
        case FUSE_OPEN:
            out.open.open_flags = FOPEN_DIRECT_IO;
            reply[1].iov_len = sizeof out.open;
            break;
        case FUSE_STATFS:
            reply[1].iov_len = sizeof out.statfs;
            break;
        case FUSE_READ:
            if (io->offset != head_position) wait_for(fds, 1, disk->seek_time);
            head_position = io->offset + io->size;
            reply[1] = (struct iovec){data + io->offset, head_position <= (uint64_t)disk->size ? io->size : 0};
            break;
        case FUSE_WRITE:
            memcpy(data + io->offset, io + 1, io->size);
            out.write.size = io->size;
            reply[1].iov_len = sizeof out.write;
            break;
        case FUSE_FSYNC:
            disk->flushes++;
            wait_for(fds, 1, disk->flush_time);
            break;
        case FUSE_FORGET:
        case FUSE_BATCH_FORGET:
        case FUSE_INTERRUPT:
            continue;
        default:
            header.error = -ENOSYS;
        }
        header.len = sizeof header + reply[1].iov_len;
        if (writev(fds[1].fd, reply, 2) < 0 && errno == ENODEV) return;
    }
}

int main(int argc, char **argv) {
    if (argc != 3) return 2;
    struct pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {atoi(argv[2]), POLLIN, 0}};
    serve(map(sizeof(struct disk), MAP_SHARED, atoi(argv[1])), fds);
}
