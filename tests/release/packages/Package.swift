// swift-tools-version:5.9

import PackageDescription

let package = Package(
    name: "Sell",
    platforms: [.macOS(.v11)],
    dependencies: [.package(path: "ticketing-swift")],
    targets: [
        .executableTarget(name: "Sell", dependencies: [.product(name: "Ticketing", package: "ticketing-swift")])
    ]
)
