// Command everyday has programs that compare.py times beside NumPy. Its argument names one, which saves /out/r.npy.
package main

import (
	"log"
	"os"

	"idlemesh/gpu/array"
)

func main() {
	programs := map[string]func() *array.Array{
		"mandelbrot": mandelbrot, "smith": smithWaterman, "lj": lennardJones, "cg": conjugateGradients,
		"hist": binMeans, "ising": ising, "ode": lorenzEnsemble, "lstsq": leastSquares, "hash": hashSearch,
		"logreg": logisticRegression, "empty": func() *array.Array { return array.Zeros(1) },

		"arc": arcDistances, "azimint": azimuthalIntegration, "cavity": cavityFlow, "correlation": correlation,
		"fdtd": fdtd, "floyd": floydWarshall, "gemver": gemver, "hdiff": horizontalDiffusion, "solve": denseSolve,
		"spectral": spectralFlow, "heat3d": heat3D, "softmax": softmax, "3mm": threeProducts, "atax": powerIteration,
		"qr": orthonormalise,
	}
	if err := programs[os.Args[1]]().Save("/out/r.npy"); err != nil {
		log.Fatal(err)
	}
}

func load(name string) *array.Array { return must(array.Load("/in/d/" + name + ".npy")) }

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
