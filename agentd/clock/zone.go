package clock

import (
	"os"
	"time"
)

// CurrentZone returns the machine's time zone as it is now. time.Local stays as it was at the start of the process, and a
// machine from an image often gets its zone from a later order. A variable TZ does not count, because an order can set it.
func CurrentZone() *time.Location {
	data, err := os.ReadFile("/etc/localtime")
	if err != nil {
		return time.UTC // as in the C library
	}
	zone, err := time.LoadLocationFromTZData("Local", data)
	if err != nil {
		return time.UTC
	}
	return zone
}
