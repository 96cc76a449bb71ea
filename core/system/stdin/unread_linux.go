package stdin

import "syscall"

const countUnread = syscall.TIOCINQ // FIONREAD
