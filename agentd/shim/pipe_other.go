//go:build !linux || portable

package shim

import "os"

// enlargePipe does nothing, because only Linux lets a program choose the size of a pipe.
func enlargePipe(*os.File, int) {}

// killGroupIfHostDies does nothing, because only Linux lets a program choose the signal that a pipe sends.
func killGroupIfHostDies(int) (release func()) { return func() {} }
