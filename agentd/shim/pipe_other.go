//go:build !linux || portable

package shim

// killGroupIfHostDies does nothing, because only Linux lets a program choose the signal that a pipe sends.
func killGroupIfHostDies(int) (release func()) { return func() {} }
