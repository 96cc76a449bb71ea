package hostshutdown

import "golang.org/x/sys/unix"

func systemBootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid") // "" after an error
	return id
}
