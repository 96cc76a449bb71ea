// Package parseduration reads durations as users type them. It must not know flags.
package parseduration

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Parse parses a duration in Go's format, such as 90s or 1h30m, or in whole days, such
// as 30d. Negative durations and plain numbers are errors.
func Parse(v string) (time.Duration, error) {
	bad := fmt.Errorf("%q is not a duration such as 90s, 5m, 12h or 30d", v)
	if days, ok := strings.CutSuffix(v, "d"); ok {
		n, err := strconv.ParseUint(days, 10, 16)
		if err != nil {
			return 0, bad
		}
		return time.Duration(n) * 24 * time.Hour, nil
	}

	d, err := time.ParseDuration(v)
	if err != nil || d < 0 {
		return 0, bad
	}

	return d, nil
}
