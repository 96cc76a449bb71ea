package naming

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// SilenceLabel is the key of the label that says how long a machine may be silent before a notification reports it. It
// has no effect on presence.
const SilenceLabel = "fleet.silence"

// AllowedSilence returns the duration in SilenceLabel, or 0 without that label or with an error. For the value
// "forever", it returns the longest duration.
func AllowedSilence(labels map[string]string) (time.Duration, error) {
	value, ok := labels[SilenceLabel]
	if !ok {
		return 0, nil
	}
	if value == "forever" {
		return math.MaxInt64, nil
	}

	d, err := time.ParseDuration(value)
	if number, inDays := strings.CutSuffix(value, "d"); inDays {
		var days int64
		days, err = strconv.ParseInt(number, 10, 16)
		d = time.Duration(days) * 24 * time.Hour
	}
	if err != nil || d <= 0 {
		return 0, fmt.Errorf("label %s: the value must be a duration such as 12h or 3d, or forever, not %.64q", SilenceLabel, value)
	}

	return d, nil
}
