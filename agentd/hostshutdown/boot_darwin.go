package hostshutdown

import (
	"os"

	"golang.org/x/sys/unix"
)

func systemBootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid") // "" after an error
	return id
}

// MayBeUnattendedStart reports whether a program that starts now can have been started by the boot alone. A user's job
// starts at the login, so that requires automatic login, for which macOS keeps the password in this file.
func MayBeUnattendedStart() bool {
	_, err := os.Stat("/etc/kcpassword")
	return err == nil
}
