//go:build !linux

package flushtest

import "errors"

func intercept(*Disk) error { return errors.ErrUnsupported }

func pin(string, int) bool { return false }
