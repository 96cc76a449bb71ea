//go:build !linux

package plugin

import (
	"errors"
	"io"
)

func anonymousImage(io.Reader, string) (*image, error) { return nil, errors.ErrUnsupported }
