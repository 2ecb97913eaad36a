//go:build slow

package cpu

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// dotProductPattern matches a line with VPDPBUSD or VPDPWSSD, which for the VEX form is a comment after its bytes.
var dotProductPattern = regexp.MustCompile(`.*VPDP(?:BUSD|WSSD)(\.BCST)? +(\S+), (\w+), (\w+)`)

// dotProductSubstitute has the effect of VPDPBUSD. It widens and multiplies the odd bytes and then the even ones, so
// nothing saturates, and it restores its two temporary registers.
const dotProductSubstitute = `
	VMOVUPS {a}, {frame}(SP)
	VMOVUPS {b}, ({frame}+64)(SP)
	{load} {signed}, {a}
	VPSRAW $8, {a}, {a}
	VPSRLW $8, {unsigned}, {b}
	VPMADDWD {a}, {b}, {a}
	VPADDD {a}, {sum}, {sum}
	{load} {signed}, {a}
	VPSLLW $8, {a}, {a}
	VPSRAW $8, {a}, {a}
	VPSLLW $8, {unsigned}, {b}
	VPSRLW $8, {b}, {b}
	VPMADDWD {a}, {b}, {a}
	VPADDD {a}, {sum}, {sum}
	VMOVUPS {frame}(SP), {a}
	VMOVUPS ({frame}+64)(SP), {b}`

// wordProductSubstitute has the effect of VPDPWSSD.
const wordProductSubstitute = `
	VMOVUPS {a}, {frame}(SP)
	VPMADDWD {signed}, {unsigned}, {a}
	VPADDD {a}, {sum}, {sum}
	VMOVUPS {frame}(SP), {a}`

// substituteVNNI replaces each dot product by instructions of AVX2, or of AVX-512BW for 512-bit registers.
func (k *assemblyKernel) substituteVNNI() {
	k.body = dotProductPattern.ReplaceAllStringFunc(k.body, func(line string) string {
		m := dotProductPattern.FindStringSubmatch(line)
		load, operands := "VMOVUPS", m[2:]
		if m[1] != "" {
			load = "VPBROADCASTD"
		}
		var spare []string
		for i := 0; len(spare) < 2; i++ {
			if register := fmt.Sprint(operands[2][:1], i); !slices.Contains(operands, register) {
				spare = append(spare, register)
			}
		}
		substitute := pick(strings.Contains(line, "VPDPWSSD"), wordProductSubstitute, dotProductSubstitute)
		return strings.NewReplacer("{signed}", operands[0], "{unsigned}", operands[1], "{sum}", operands[2],
			"{a}", spare[0], "{b}", spare[1], "{load}", load, "{frame}", k.frame).Replace(substitute)
	})
	const spillBytes = 2 * 64
	size, _ := strconv.Atoi(k.frame) // kernelPattern admits only digits.
	k.frame = strconv.Itoa(size + spillBytes)
}
