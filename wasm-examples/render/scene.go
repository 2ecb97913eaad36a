package main

import "math"

type material int32

const (
	matte material = iota
	metal
	glass
	lamp
)

// A sphere rests on the floor, which is the plane y = 0.
type sphere struct {
	centre   vector
	radius   float32
	colour   vector
	material material
}

// scene returns the spheres to render, which all rest on the plane y = 0.
func scene() []sphere {
	ball := func(x, z, radius float32, m material, colour vector) sphere {
		return sphere{vector{x, radius, z}, radius, colour, m}
	}
	return []sphere{
		ball(0, 0, 1, glass, vector{1, 1, 1}),
		ball(-2.3, -0.8, 1, matte, vector{0.75, 0.12, 0.08}),
		ball(2.3, -0.8, 1, metal, vector{0.9, 0.7, 0.35}),
		ball(-3.6, 1, 0.5, metal, vector{0.8, 0.85, 0.9}),
		ball(-1.3, 1.6, 0.35, matte, vector{0.1, 0.3, 0.75}),
		ball(1.4, 1.5, 0.35, lamp, vector{2.4, 1.7, 0.9}),
		ball(3.6, 1.1, 0.5, matte, vector{0.12, 0.5, 0.2}),
	}
}

// A camera looks from its eye through corner + x·right + y·down, for the pixel in column x and row y.
type camera struct{ eye, corner, right, down vector }

// orbit returns the camera after a fraction of one circle around the scene.
func orbit(fraction float64, width, height int) camera {
	const distance, fieldWidth = 9, 1.1
	sin, cos := math.Sincos(2 * math.Pi * fraction)
	eye := vector{distance * float32(sin), 2.2, distance * float32(cos)}
	forward := vector{0, 0.7, 0}.minus(eye).unit()
	right := vector{float32(cos), 0, -float32(sin)}.scaled(fieldWidth / float32(width))
	down := forward.cross(right)
	corner := forward.minus(right.scaled(float32(width) / 2)).minus(down.scaled(float32(height) / 2))
	return camera{eye, corner, right, down}
}
