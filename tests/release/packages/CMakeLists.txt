cmake_minimum_required(VERSION 3.16)
project(consumer C)
find_package(ticketing REQUIRED)

add_executable(shared main.c)
target_link_libraries(shared ticketing::ticketing)
add_executable(static main.c)
target_link_libraries(static ticketing::static)
