package options

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

const sizeExample = "a size such as 512MiB, 1.5GiB or 2GB, or a number of bytes"

// Size adds a flag for a number of bytes between least and most, inclusive, in the syntax of ParseSize. The flag
// stores its value in *to, whose current value is the default.
func Size[T int | uint64](f *pflag.FlagSet, to *T, name string, least, most T, usage string) {
	flag := f.VarPF(&sizeValue[T]{to: to, least: least, most: most}, name, "", usage)
	flag.DefValue = formatSize(uint64(*to))
}

type sizeValue[T int | uint64] struct {
	to          *T
	least, most T
}

func (v *sizeValue[T]) Set(s string) error {
	n, err := ParseSize(s)
	if err != nil {
		return err
	}
	if n < uint64(v.least) || n > uint64(v.most) {
		return fmt.Errorf("must be from %s to %s", formatSize(uint64(v.least)), formatSize(uint64(v.most)))
	}
	*v.to = T(n)
	return nil
}

func (v *sizeValue[T]) String() string { return fmt.Sprint(*v.to) }

func (*sizeValue[T]) Type() string { return "size" }

// ParseSize reads a number of bytes, with or without a unit. kB, MB, GB and TB are powers of 1000.
// KiB, Ki and K, and so on up to T, are powers of 1024. The case of a unit doesn't matter.
func ParseSize(text string) (uint64, error) {
	text = strings.TrimSpace(text)
	if n, err := Decimal[uint64](text); err == nil { // a plain number of bytes, without a unit
		return n, nil
	}
	parts := regexp.MustCompile(`^\+?(\d{1,30}(?:\.\d{1,30})?)[\s\p{Zs}]*(b|bytes?|[kmgt]i?b?)$`).FindStringSubmatch(strings.ToLower(text))
	if parts == nil {
		return 0, errors.New("must be " + sizeExample)
	}
	digits, unit := parts[1], parts[2]
	number, _ := new(big.Rat).SetString(digits) // always decimal, even after a leading zero
	number.Mul(number, new(big.Rat).SetUint64(unitBytes(unit)))
	whole := new(big.Int).Quo(number.Num(), number.Denom()) // number, now in bytes, rounded down
	switch {
	case !whole.IsInt64():
		return 0, errors.New("is too large")
	// A fraction of a byte is usually dropped, as in 0.1KiB. But refuse it in two cases: if the size would become 0,
	// which switches some settings off, or if the unit is bytes, as in 1.5B.
	case !number.IsInt() && (whole.Sign() == 0 || unitBytes(unit) == 1):
		return 0, errors.New("must be a whole number of bytes")
	}
	return whole.Uint64(), nil
}

// unitBytes returns the number of bytes in a unit, which must be in lower case.
func unitBytes(unit string) uint64 {
	base := uint64(1024)
	if unit[1:] == "b" { // kb, mb, gb or tb
		base = 1000
	}
	size := uint64(1)
	for range strings.IndexByte("kmgt", unit[0]) + 1 { // once for k, twice for m, and so on; not at all for bytes
		size *= base
	}
	return size
}

// formatSize formats n without rounding, in the largest binary unit that divides it.
func formatSize(n uint64) string {
	unit := ""
	for _, larger := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if n == 0 || n%1024 != 0 {
			break
		}
		n /= 1024
		unit = larger
	}
	return strconv.FormatUint(n, 10) + unit
}
