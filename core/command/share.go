package command

import (
	"fmt"
	"strconv"
	"strings"
)

// CountOrPercent is a number of machines, or a percentage of them. The zero value is the number 0.
type CountOrPercent struct {
	N         int
	IsPercent bool
}

// Of returns the number that p stands for. A percentage is rounded down, but to at least 1.
func (p CountOrPercent) Of(total int) int {
	if !p.IsPercent {
		return p.N
	}
	return max(1, total*p.N/100)
}

// Set parses a whole number, or a percentage from 1% to 100%.
func (p *CountOrPercent) Set(v string) error {
	digits, percent := strings.CutSuffix(v, "%")
	base := 0 // as for an Int flag
	if percent {
		base = 10
	}
	n, err := strconv.ParseInt(digits, base, 0)
	isBadPercentage := percent && (n < 1 || n > 100)
	if err != nil || isBadPercentage {
		return fmt.Errorf("%q is neither a whole number nor a percentage from 1%% to 100%%", v)
	}
	*p = CountOrPercent{int(n), percent}
	return nil
}

// String returns "" for the zero value.
func (p *CountOrPercent) String() string {
	if p.IsPercent {
		return strconv.Itoa(p.N) + "%"
	}
	return formatNonZero(int64(p.N))
}
