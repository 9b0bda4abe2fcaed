"""Loads the extension module before any other module needs it, and explains a failure."""

VERSION = "0.10.0"

try:
    from ._ticketing import VERSION as NATIVE_VERSION
except ImportError as error:
    import platform
    from concurrent import interpreters

    if interpreters.get_current() != interpreters.get_main():
        raise ImportError(
            f"cannot load the Ticketing native library in a subinterpreter ({error}); "
            "use threads or processes instead, or run the program in the main interpreter",
            name=error.name,
        ) from error
    raise ImportError(
        f"cannot load the Ticketing native library on {platform.platform()} ({error}); "
        "reinstall the package on the platform that runs the program",
        name=error.name,
    ) from error

if NATIVE_VERSION != VERSION:
    raise ImportError(f"version mismatch: ticketing {VERSION}, native library {NATIVE_VERSION}; reinstall the package")
