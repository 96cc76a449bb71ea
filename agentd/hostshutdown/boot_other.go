//go:build !darwin

package hostshutdown

func systemBootID() string { return thisMachine().bootID() }

// CanStartUnattended reports whether a program that starts now can have been started by the boot alone.
func CanStartUnattended() bool { return thisMachine().justBooted() }
