//go:build !darwin

package shutdown

func systemBootID() string { return thisMachine().bootID() }
