package stdin

const ioctlCountUnread = 0x4004667f // FIONREAD of sys/filio.h
