package stdin

import "syscall"

const ioctlCountUnread = syscall.TIOCINQ // FIONREAD
