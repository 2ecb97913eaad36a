import sys

from ._frameworks.launch import main

if __name__ == "__main__":
    sys.exit(main())
