//go:build !darwin

package hostshutdown

func systemBootID() string { return thisMachine().bootID() }

// Unattended reports whether a program that starts now can have been started by the boot alone.
func Unattended() bool { return thisMachine().justBooted() }
