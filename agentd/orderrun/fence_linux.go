package orderrun

import "golang.org/x/sys/unix"

// searchOnly opens a directory that the account may enter, and may not list.
const searchOnly = unix.O_PATH
