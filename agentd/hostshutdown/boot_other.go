//go:build !darwin

package hostshutdown

func systemBootID() string { return thisMachine().bootID() }
