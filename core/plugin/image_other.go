//go:build !linux || portable

package plugin

import (
	"errors"
	"io"
)

func anonymousImage(io.Reader, string) (*image, error) { return nil, errors.ErrUnsupported }
