//go:build !darwin

package hostshutdown

func systemBootID() string { return thisSystem().bootID() }

// MayBeUnattendedStart reports whether a program that starts now can have been started by the boot alone.
func MayBeUnattendedStart() bool { return thisSystem().justBooted() }
