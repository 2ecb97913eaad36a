package cpu

import "idlemesh/gpu/kernel"

// isWide reports whether the AVX-512 kernels can process n elements in whole vectors.
func (o *call) isWide(n int) bool { return o.simd && o.avx512 && n > 0 && n%lanes == 0 }

// unaryWide applies f to whole vectors, or reports false if AVX-512 has no kernel for it.
func unaryWide(f kernel.Function, dst, a []float32) bool {
	switch f {
	case kernel.Exp:
		expo16(len(dst), &dst[0], &a[0])
	case kernel.Erf:
		erf16(len(dst), &dst[0], &a[0])
	default:
		return false
	}
	return true
}

// combineWide is like unaryWide for the functions of combine.
func combineWide(f kernel.Function, dst, a, b []float32, sa, sb int) bool {
	if sa == 0 && f != kernel.Minus {
		a, b, sa, sb = b, a, sb, sa
	}
	n := len(dst)
	switch {
	case sa != 1 || sb > 1:
		return false
	case f == kernel.Plus && sb == 1:
		plus16(n, &dst[0], &a[0], &b[0])
	case f == kernel.Plus:
		plusNumber16(n, &dst[0], &a[0], b[0])
	case f == kernel.Minus && sb == 1:
		minus16(n, &dst[0], &a[0], &b[0])
	case f == kernel.Minus:
		minusNumber16(n, &dst[0], &a[0], b[0])
	case f == kernel.Times && sb == 1:
		times16(n, &dst[0], &a[0], &b[0])
	case f == kernel.Times:
		timesNumber16(n, &dst[0], &a[0], b[0])
	default:
		return false
	}
	return true
}

// addRowsSIMD reports false unless it has added dense rows of n terms to the rows of sums.
func (o *call) addRowsSIMD(sums matrix, terms []float32, n int) bool {
	if !o.isWide(n) {
		return false
	}
	addRows16(len(terms)/n, n, &sums.v[0], sums.rowStride, &terms[0])
	return true
}

// softmaxGradientSIMD reports false unless it has replaced grad with ((grad - projection)·by)·p.
func (o *call) softmaxGradientSIMD(grad, p []float32, projection, by float32) bool {
	if !o.isWide(len(p)) {
		return false
	}
	softmaxGradient16(len(p), &grad[0], &p[0], projection, by)
	return true
}
