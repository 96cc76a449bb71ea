package stdin

const countUnread = 0x4004667f // FIONREAD of sys/filio.h
